// The locks whose lease expired while they were held: on a page of their own, and for the open lock.

import { listExpiries } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, duration, number, unescaped, visibleName } from "./format.js";
import { client, empty, notice, resultView, table, userText } from "./parts.js";
import { Poller } from "./poll.js";
import { expiriesUrl, locksUrl } from "./route.js";

/** @import { Expiries, Expiry } from "./api.js" */
/** @import { Child } from "./dom.js" */

const pageLimit = 100;
const lockLimit = 10;
const intervalMs = 3000;

const prefixInput = byId("expiry-prefix", HTMLInputElement);

/** Undefined while the page is hidden. @type {string | undefined} */
let prefix;
let lock = "";

const pagePoller = new Poller({
  load: (signal) => listExpiries({ prefix: prefix ?? "", limit: String(pageLimit) }, signal),
  show: (result) => render(byId("expired", HTMLElement), ...resultView(result, pageView)),
  intervalMs,
});
const lockPoller = new Poller({
  load: (signal) => listExpiries({ lock_key: lock, limit: String(lockLimit) }, signal),
  show: (result) => render(byId("lock-expired", HTMLElement), ...(lock ? [h("h3", {}, "Recent expiries"), ...resultView(result, lockView)] : [])),
  intervalMs,
});

/**
 * @param {Expiries} list
 * @returns {Child[]}
 */
function pageView({ expiries, more, silent_nodes: silent }) {
  return [
    silentNotice(silent),
    expiries.length
      ? expiriesTable("Expired locks", expiries, true)
      : empty("No recent expiries", "A lock", prefix && " with this prefix", " appears here if its lease expires while it is held, and you may read it."),
    more && h("p", { class: "footer muted" }, `These are the newest ${number(expiries.length)}. Search by a prefix to find older ones.`),
  ];
}

/**
 * @param {Expiries} list
 * @returns {Child[]}
 */
function lockView({ expiries, more, silent_nodes: silent }) {
  return [
    silentNotice(silent),
    expiries.length ? expiriesTable("Recent expiries", expiries, false) : h("p", { class: "muted" }, "None."),
    more && h("p", { class: "footer" }, h("a", { href: expiriesUrl(lock) }, "Show older expiries")),
  ];
}

/**
 * @param {number} nodes
 * @returns {Child}
 */
function silentNotice(nodes) {
  return nodes > 0 && notice("warn", "The list may be incomplete.", `${count(nodes, "node")} did not respond.`);
}

/**
 * @param {string} label
 * @param {Expiry[]} expiries
 * @param {boolean} named whether to show the locks' names
 * @returns {HTMLElement}
 */
function expiriesTable(label, expiries, named) {
  const columns = [
    { title: "Lock", class: "mono" }, { title: "Holder" },
    { title: "Token", class: "number wide" }, { title: "Held for", class: "number wide" }, { title: "Expired", class: "number" },
  ];
  const first = named ? 0 : 1;
  return table(label, columns.slice(first), expiries.map((expiry) => ({
    key: `${expiry.fencing_token} ${expiry.lock_key}`,
    cells: [
      h("a", { href: locksUrl({ prefix: "", lock: expiry.lock_key }) }, userText(expiry.lock_key)),
      client(expiry),
      expiry.fencing_token,
      expiry.held_ms === undefined ? "–" : duration(expiry.held_ms),
      `${duration(expiry.age_ms)} ago`,
    ].slice(first),
  })));
}

/** @param {string | undefined} next the prefix to show, or undefined to leave the page */
export function showExpiries(next) {
  if (next === prefix) return;
  prefix = next;
  prefixInput.value = visibleName(prefix ?? "");
  if (prefix === undefined) pagePoller.stop();
  else pagePoller.start();
}

/** @param {string} next the open lock, or "" for none */
export function showLockExpiries(next) {
  if (next === lock) return;
  lock = next;
  if (lock) lockPoller.start();
  else lockPoller.stop();
}

byId("expiry-search", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  location.replace(expiriesUrl(unescaped(prefixInput.value)));
});
