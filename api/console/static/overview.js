// The upper part of the cluster page: health, quota, alarms, the last backup and members.

import { getStatus, listAlarms, listMembers } from "./api.js";
import { h } from "./dom.js";
import { bytes, duration, memberId, number } from "./format.js";
import { headline } from "./health.js";
import { badge, notice, table, userText } from "./parts.js";

/** @import { Alarm, Check, CheckedMember, Member, Status } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Health } from "./health.js" */
/** @import { Result } from "./poll.js" */
/** @typedef {{status: Status, alarms: Alarm[], members: Member[]}} Overview */

/**
 * These requests need neither a quorum nor a permission.
 * @param {AbortSignal} signal
 * @returns {Promise<Overview>}
 */
export async function loadOverview(signal) {
  const [status, { members }, { alarms = [] }] = await Promise.all([getStatus(signal), listMembers(signal), listAlarms(signal)]);
  members.sort((a, b) => (a.name ?? "").localeCompare(b.name ?? "", "en", { numeric: true }));
  return { status, alarms, members };
}

/**
 * Shows the errors in the node's status, such as alarms or a missing leader, for a user without a check result.
 * @param {Result<Overview>} result
 * @returns {Child[]}
 */
export function statusErrors({ data, error }) {
  if (error) return [];
  return (data?.status.errors ?? []).map((text) => notice("bad", "This node reports an error:", text));
}

/**
 * @param {Overview} data
 * @param {Health} check
 * @returns {Child[]}
 */
export function overview(data, check) {
  const { tone, title, detail } = headline(check);
  return [
    h("div", { class: "tiles" },
      tile("Health", h("span", { class: `tone-${tone}` }, title), detail),
      quotaTile(data.status),
      alarmsTile(data),
      backupTile(check.latest.data)),
    h("section", { class: "card" }, h("h2", {}, "Members"), membersTable(data, check)),
  ];
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {...Child} detail
 * @returns {HTMLElement}
 */
function tile(label, value, ...detail) {
  return h("section", { class: "card", "aria-label": label },
    h("h2", {}, label), h("p", { class: "figure" }, value), h("div", { class: "muted" }, ...detail));
}

/**
 * @param {Status} status
 * @returns {HTMLElement}
 */
function quotaTile(status) {
  const size = Number(status.dbSize);
  const quota = Number(status.dbSizeQuota ?? 0);
  if (quota <= 0) return tile("Quota", bytes(size), "No quota");
  return tile("Quota", `${bytes(size)} of ${bytes(quota)}`,
    h("progress", { max: quota, value: size, class: size >= 0.8 * quota && "high", "aria-label": "Quota used" }),
    `${number((100 * size) / quota)}% used, including history`);
}

/**
 * @param {Overview} data
 * @returns {HTMLElement}
 */
function alarmsTile({ alarms, members }) {
  if (!alarms.length) return tile("Alarms", "None", "No member has raised an alarm");
  return tile("Alarms", h("span", { class: "tone-bad" }, number(alarms.length)), ...alarms.map(({ alarm, memberID = "0" }) =>
    h("div", {}, `${alarm} on `, userText(members.find(({ ID }) => ID === memberID)?.name ?? memberId(memberID)))));
}

/**
 * @param {Check | undefined} check
 * @returns {HTMLElement}
 */
function backupTile(check) {
  const label = "Last backup";
  if (!check) return tile(label, "Unknown", "The check has no result");
  if (!check.backups_scheduled) return tile(label, "Not scheduled", "No member reports a backup destination");
  if (check.backup_age_seconds === undefined) return tile(label, "None known", "No member reports a verified backup");
  return tile(label, `${duration(1000 * check.backup_age_seconds)} ago`, "The newest verified backup");
}

/**
 * @param {Member} member
 * @param {CheckedMember | undefined} checked
 * @param {boolean} current whether the check's result still describes the cluster
 * @returns {HTMLElement}
 */
function memberState(member, checked, current) {
  if (checked?.responded) return badge(current ? "good" : "plain", "Reachable");
  if (!member.name) return badge("warn", "Not started");
  return checked ? badge("bad", "Unreachable") : badge("plain", "Unknown");
}

/**
 * Shows the members as of the latest check. During an outage each check is slow, so a pending one must not blank them.
 * @param {Overview} data
 * @param {Health} health
 * @returns {HTMLElement}
 */
function membersTable({ status, members }, { data, leaderless, latest: { data: check, at } }) {
  const current = Boolean(data) && !leaderless;
  const columns = [
    { title: "Name" }, { title: "State" }, { title: "Role" }, { title: "Zone" }, { title: "Version" }, { title: "Free space", class: "number" },
    { title: "ID", class: "mono" }, { title: "Client URLs", class: "mono" },
  ];
  return h("div", { class: "stacked" }, table("Members", columns, members.map((member) => {
    const checked = check?.members.find(({ member_id: id }) => id === memberId(member.ID));
    return {
      key: member.ID,
      cells: [
        h("span", {}, userText(member.name ?? "–"), member.ID === status.header.member_id && h("span", { class: "muted" }, " (this node)")),
        memberState(member, checked, current),
        member.ID === status.leader ? "Leader" : member.isLearner ? "Learner" : "Voter",
        userText(checked?.zone ?? "–"),
        userText(checked?.version ?? "–"),
        checked?.free_bytes === undefined ? "–" : bytes(checked.free_bytes),
        memberId(member.ID),
        userText(member.clientURLs?.join(", ") ?? "–"),
      ],
    };
  })), at && h("p", { class: "footer muted" }, `The states are from the check at ${at.toLocaleTimeString()}`, current ? "." : ", and may be outdated."));
}
