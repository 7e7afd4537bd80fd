// Shows the findings of the server's check. The console does not evaluate the cluster's health itself.

import { h } from "./dom.js";
import { count, visible } from "./format.js";
import { badge, notice } from "./parts.js";

/** @import { Check, Finding } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Tone } from "./parts.js" */
/** @import { Result } from "./poll.js" */

// Outside the cluster page, more problems would push the content off the screen.
const briefProblems = 3;

/**
 * @param {Result<Check>} result
 * @returns {{tone: Tone, title: string, detail: string}}
 */
export function headline({ data, error }) {
  if (error?.kind === "denied") return { tone: "plain", title: "Health not checked", detail: "The check needs the root role" };
  if (error) return { tone: "bad", title: error.kind === "unreachable" ? "Node unreachable" : "Health unknown", detail: error.message };
  if (!data) return { tone: "plain", title: "Checking…", detail: "Waiting for the members" };
  const warnings = count(data.warnings.length, "warning");
  const detail = `${count(data.problems.length, "problem")}, ${warnings} · checked by ${visible(data.node)}`;
  if (!data.ok) return { tone: "bad", title: "Not healthy", detail };
  return data.warnings.length ? { tone: "warn", title: `Healthy, ${warnings}`, detail } : { tone: "good", title: "Healthy", detail };
}

/**
 * @param {Result<Check>} result
 * @returns {HTMLElement}
 */
export function healthBadge(result) {
  const { tone, title } = headline(result);
  return badge(tone, title);
}

/**
 * @param {Tone} tone
 * @param {string} label
 * @param {Finding} finding
 * @returns {HTMLElement}
 */
function findingView(tone, label, { text, remedy }) {
  return notice(tone, `${label}: ${visible(text)}`, h("p", {}, `Remedy: ${visible(remedy)}`));
}

/**
 * @param {Check} check
 * @param {boolean} all whether to show every finding, or only the first problems
 * @returns {Child[]}
 */
export function findings({ problems, warnings }, all) {
  const views = problems.map((problem) => findingView("bad", "Problem", problem));
  if (all) return [...views, ...warnings.map((warning) => findingView("warn", "Warning", warning))];
  const omitted = problems.length - briefProblems;
  return [...views.slice(0, briefProblems), omitted > 0 && notice("bad", `${count(omitted, "more problem")}.`, "The Cluster page lists all findings.")];
}
