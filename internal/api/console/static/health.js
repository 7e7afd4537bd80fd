// The node's view of the cluster's health, shown on every page.

import { getStatus, listAlarms, listMembers, reachablePeers } from "./api.js";
import { count, memberId } from "./format.js";
import { badge, notice } from "./parts.js";

/** @import { Alarm, Member, Status } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Tone } from "./parts.js" */
/** @import { Result } from "./poll.js" */
/** @typedef {"Reachable" | "Unreachable" | "Not started" | "Unknown"} Reach */
/** @typedef {{status: Status, alarms: Alarm[], members: (Member & {reach: Reach})[]}} Health */

/** @type {Record<string, string>} */
const alarmTexts = {
  NOSPACE: "The quota or a disk is full, so acquires fail. Releases and renewals still work. Compact the store or free disk space, then run “etcdctl alarm disarm”.",
  CORRUPT: "The replicas differ, so writes fail. See “Replicas differ” in the troubleshooting guide.",
};

/**
 * The node serves all of these requests locally, so they work without a quorum.
 * @param {AbortSignal} signal
 * @returns {Promise<Health>}
 */
export async function loadHealth(signal) {
  const [status, { members }, { alarms = [] }] = await Promise.all([getStatus(signal), listMembers(signal), listAlarms(signal)]);
  const peers = members.length > 1 ? await reachablePeers(signal) : undefined;
  /** @type {(member: Member) => Reach} */
  const reach = (member) => {
    if (member.ID === status.header.member_id || peers?.has(memberId(member.ID))) return "Reachable";
    if (!member.name) return "Not started";
    return peers ? "Unreachable" : "Unknown";
  };
  members.sort((a, b) => (a.name ?? "").localeCompare(b.name ?? "", "en", { numeric: true }));
  return { status, alarms, members: members.map((member) => ({ ...member, reach: reach(member) })) };
}

/**
 * @param {Health} health
 * @returns {{tone: Tone, title: string, detail: string}}
 */
export function verdict({ status, alarms, members }) {
  const down = members.filter(({ reach }) => reach === "Unreachable" || reach === "Not started").length;
  if (!status.leader) return { tone: "bad", title: "No quorum", detail: "This node has no leader" };
  if (alarms.length) return { tone: "bad", title: "Alarm", detail: "Writes are restricted" };
  if (down) return { tone: "warn", title: "Degraded", detail: `${count(down, "member")} down` };
  return { tone: "good", title: "Healthy", detail: "This node has a leader" };
}

/**
 * @param {Result<Health>} result
 * @returns {Child}
 */
export function healthBadge({ data, error }) {
  if (error) return badge("bad", error.kind === "unreachable" ? "Node unreachable" : "Health unknown");
  if (!data) return undefined;
  const { tone, title } = verdict(data);
  return badge(tone, title);
}

/**
 * @param {Result<Health>} result
 * @returns {Child[]}
 */
export function healthBanners({ data, error }) {
  if (!data || error) return [];
  return [
    !data.status.leader && notice("bad", "No quorum.",
      "This node has no leader, so it cannot read or change locks. Check that a majority of the members run and reach each other, or open the console of another member."),
    ...[...new Set(data.alarms.map(({ alarm }) => alarm))].map((alarm) => notice("bad", `${alarm} alarm.`, alarmTexts[alarm])),
  ];
}
