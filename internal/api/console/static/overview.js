// The upper part of the cluster page: health, quota, alarms and members.

import { h } from "./dom.js";
import { bytes, memberId, number } from "./format.js";
import { verdict } from "./health.js";
import { badge, table, userText } from "./parts.js";

/** @import { Status } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Health, Reach } from "./health.js" */
/** @import { Tone } from "./parts.js" */

/** @type {Record<Reach, Tone>} */
const reachTones = { Reachable: "good", Unreachable: "bad", "Not started": "warn", Unknown: "plain" };

/**
 * @param {Health} health
 * @returns {Child[]}
 */
export function overview(health) {
  const { tone, title, detail } = verdict(health);
  return [
    h("div", { class: "tiles" },
      tile("Health", h("span", { class: `tone-${tone}` }, title), detail),
      quotaTile(health.status),
      alarmsTile(health)),
    h("section", { class: "card" }, h("h2", {}, "Members"), membersTable(health)),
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
  const history = `${bytes(size - Number(status.dbSizeInUse ?? 0))} is history`;
  if (quota <= 0) return tile("Quota", bytes(size), `No quota · ${history}`);
  return tile("Quota", `${bytes(size)} of ${bytes(quota)}`,
    h("progress", { max: quota, value: size, class: size >= 0.8 * quota && "high", "aria-label": "Quota used" }),
    `${number((100 * size) / quota)}% used · ${history}`);
}

/**
 * @param {Health} health
 * @returns {HTMLElement}
 */
function alarmsTile({ alarms, members }) {
  if (!alarms.length) return tile("Alarms", "None", "No member has raised an alarm");
  return tile("Alarms", h("span", { class: "tone-bad" }, number(alarms.length)), ...alarms.map(({ alarm, memberID = "0" }) =>
    h("div", {}, `${alarm} on `, userText(members.find(({ ID }) => ID === memberID)?.name ?? memberId(memberID)))));
}

/**
 * @param {Health} health
 * @returns {HTMLElement}
 */
function membersTable({ status, members }) {
  const columns = [{ title: "Name" }, { title: "State" }, { title: "Role" }, { title: "ID", class: "mono" }, { title: "Client URLs", class: "mono" }];
  return h("div", { class: "stacked" }, table("Members", columns, members.map((member) => ({
    key: member.ID,
    cells: [
      h("span", {}, userText(member.name ?? "–"), member.ID === status.header.member_id && h("span", { class: "muted" }, " (this node)")),
      badge(reachTones[member.reach], member.reach),
      member.ID === status.leader ? "Leader" : member.isLearner ? "Learner" : "Voter",
      memberId(member.ID),
      userText(member.clientURLs?.join(", ") ?? "–"),
    ],
  }))));
}
