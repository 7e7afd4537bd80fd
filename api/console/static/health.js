// Summarizes the server's check. The console only decides whether its result is still current.

import { count, visible } from "./format.js";
import { badge } from "./parts.js";

/** @import { ApiError, Check, Status } from "./api.js" */
/** @import { Tone } from "./parts.js" */
/** @import { Result } from "./poll.js" */
/**
 * @typedef {object} Health
 * @property {Check} [data] the latest result, if it still describes the cluster
 * @property {Result<Check>} latest the latest result in any case
 * @property {ApiError} [error]
 * @property {boolean} [overdue]
 * @property {boolean} [leaderless] set if the check does not know yet that the node has no leader
 */

/**
 * Combines the check with the node's status, so that an outdated result does not pass for the present health.
 * A check can wait many seconds for a quorum, but the node reports its status at once.
 * @param {Result<Check>} check
 * @param {Result<{status: Status}>} node
 * @returns {Health}
 */
export function currentHealth(check, node) {
  if (node.error?.kind === "unreachable") return { latest: check, error: node.error };
  const data = check.error ? undefined : check.data;
  const leaderless = Boolean(node.data && !node.error && !node.data.status.leader && !data?.stale);
  const overdue = leaderless || check.overdue || node.overdue;
  // Problems stay until a newer check clears them.
  return { data: overdue && data?.ok ? undefined : data, latest: check, error: check.error, overdue, leaderless };
}

/**
 * @param {Health} health
 * @returns {{tone: Tone, title: string, detail: string}}
 */
export function headline({ data, error, overdue, leaderless }) {
  if (leaderless) return { tone: "bad", title: "No leader", detail: "An election is running, or this node cannot reach a quorum" };
  if (error?.kind === "denied") return { tone: "plain", title: "Health not checked", detail: "The check needs read permission for all keys" };
  if (error) return { tone: "bad", title: error.kind === "unreachable" ? "Node unreachable" : "Health unknown", detail: error.message };
  if (!data && overdue) return { tone: "warn", title: "Health unknown", detail: "The check is taking longer than usual" };
  if (!data) return { tone: "plain", title: "Checking…", detail: "Waiting for the members" };
  const warnings = count(data.warnings.length, "warning");
  const detail = `${count(data.problems.length, "problem")}, ${warnings} · checked by ${visible(data.node)}`;
  if (!data.ok) return { tone: "bad", title: "Not healthy", detail };
  return data.warnings.length ? { tone: "warn", title: `Healthy, ${warnings}`, detail } : { tone: "good", title: "Healthy", detail };
}

/**
 * @param {Health} health
 * @returns {HTMLElement}
 */
export function healthBadge(health) {
  const { tone, title } = headline(health);
  return badge(tone, title);
}
