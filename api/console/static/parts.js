// Pieces of markup that several views share.

import { h } from "./dom.js";
import { duration, visible, visibleName } from "./format.js";

/** @import { Entry, Failure } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Result } from "./poll.js" */
/** @typedef {"good" | "warn" | "bad" | "plain"} Tone */

/**
 * Shows a name that a user chose, isolated from the writing direction around it.
 * @param {string} text
 * @returns {HTMLElement}
 */
export function userText(text) {
  return h("bdi", {}, visibleName(text));
}

/**
 * Returns the name of an entry's owner, or "" if it has none.
 * @param {Entry} entry
 * @returns {string}
 */
export function ownerOf({ client_id: id, holder_name: name, value }) {
  return [id, name].filter(Boolean).join(" · ") || (value ?? "");
}

/**
 * Names an entry's owner, or else the entry's key.
 * @param {Entry} entry
 * @returns {HTMLElement}
 */
export function clientName(entry) {
  const owner = ownerOf(entry);
  return owner ? userText(owner) : h("span", { class: "muted" }, userText(entry.key));
}

/**
 * Shows text that a client has sent, with its line breaks.
 * @param {string} text
 * @returns {HTMLElement}
 */
export function userLines(text) {
  return h("bdi", {}, text.split(/\r?\n/).map(visible).join("\n"));
}

/**
 * Describes an entry's owner in a table, by its name and its metadata.
 * @param {Entry} entry
 * @param {Child} [suffix] follows the name
 * @returns {HTMLElement}
 */
export function client(entry, suffix) {
  return h("div", {},
    h("div", { class: "name" }, clientName(entry), suffix),
    entry.metadata ? " " : undefined,
    entry.metadata && h("div", { class: "note muted" }, userLines(entry.metadata)));
}

/**
 * Says how long a holder has had its lock. If the node does not know, it gives the bounds that it has.
 * @param {Entry} entry
 * @returns {string | undefined}
 */
export function timeHeld({ held_ms: held, held_at_least_ms: least, waited_ms: most }) {
  if (held !== undefined) return duration(held);
  if (!least) return most ? `≤ ${duration(most)}` : undefined;
  if (!most) return `≥ ${duration(least)}`;
  return duration(least) === duration(most) ? duration(most) : `${duration(least)} to ${duration(most)}`;
}

/**
 * @param {Tone} tone
 * @param {string} text
 * @returns {HTMLElement}
 */
export function badge(tone, text) {
  return h("span", { class: `badge ${tone}` }, text);
}

/**
 * @param {Tone} tone
 * @param {string} title
 * @param {...Child} text
 * @returns {HTMLElement}
 */
export function notice(tone, title, ...text) {
  return h("div", { class: `notice ${tone}`, role: tone === "bad" && "alert", "data-key": title }, h("strong", {}, title), " ", ...text);
}

/**
 * @param {string} title
 * @param {...Child} text
 * @returns {HTMLElement}
 */
export function empty(title, ...text) {
  return h("div", { class: "empty", "data-key": "empty" }, h("strong", {}, title), h("p", {}, ...text));
}

/**
 * Replaces a view of the whole cluster for a user who may not see it.
 * @param {string} subject
 * @returns {HTMLElement}
 */
export function needsAllKeys(subject) {
  return empty(`You may not see ${subject}`, "That needs read permission for all keys. Ask an administrator for it, or log in as another user.");
}

/**
 * @param {string} term
 * @param {...Child} value
 * @returns {HTMLElement}
 */
export function fact(term, ...value) {
  return h("div", {}, h("dt", {}, term), h("dd", {}, ...value));
}

/**
 * Builds a table. A column's class applies to all its cells.
 * @param {string} label
 * @param {{title: string, class?: string}[]} columns
 * @param {{key: string, cells: Child[], current?: boolean}[]} rows
 * @returns {HTMLElement}
 */
export function table(label, columns, rows) {
  return h("table", { "aria-label": label },
    h("thead", {}, h("tr", {}, ...columns.map((column) => h("th", { scope: "col", class: column.class }, column.title)))),
    h("tbody", {}, ...rows.map((row) => h("tr", { "data-key": row.key, class: row.current && "current" },
      ...row.cells.map((cell, i) => h("td", { class: columns[i]?.class, "data-title": columns[i]?.title }, cell))))));
}

/** @type {Record<Failure, string>} */
const failureTitles = {
  login: "Login required.",
  denied: "Permission denied.",
  unavailable: "The cluster is unavailable.",
  unreachable: "The node does not respond.",
  other: "The request failed.",
};

/**
 * Shows a poller's data, with its loading and error states. Data that was not refreshed in time stays, marked as outdated.
 * @template T
 * @param {Result<T>} result
 * @param {(data: T) => Child[]} view
 * @returns {Child[]}
 */
export function resultView({ data, at, error, overdue }, view) {
  const age = at && ` The data below is from ${at.toLocaleTimeString()} and may be outdated.`;
  return [
    error ? notice("bad", failureTitles[error.kind], `Retrying after this error: ${error.message}.`, age) : overdue && age && notice("warn", "Waiting for the node.", age),
    data ? h("div", { "data-key": "data", class: (error || overdue) && "outdated" }, ...view(data)) : !error && h("p", { class: "empty" }, "Loading…"),
  ];
}
