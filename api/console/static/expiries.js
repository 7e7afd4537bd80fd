// The page of the locks whose lease expired while they were held.

import { listExpiries } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, duration, number, unescaped, visibleName } from "./format.js";
import { Pager } from "./pager.js";
import { client, empty, notice, resultView, table, timeHeld, userText } from "./parts.js";
import { Poller } from "./poll.js";
import { expiriesUrl, locksUrl } from "./route.js";

/** @import { Expiries, Expiry } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Route } from "./route.js" */

const pageSize = 100;

const prefixInput = byId("expiry-prefix", HTMLInputElement);
const holderInput = byId("expiry-holder", HTMLInputElement);

/** Undefined while the page is hidden. @type {Route | undefined} */
let shown;

const poller = new Poller({
  load,
  show: (result) => render(byId("expired", HTMLElement), ...resultView(result, pageView)),
  intervalMs: 3000,
});
const pager = new Pager(() => {
  poller.start();
  byId("expiries-title", HTMLElement).focus(); // the button is gone while the page loads
});

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Expiries>}
 */
function load(signal) {
  return listExpiries({ prefix: shown?.prefix ?? "", holder: shown?.holder ?? "", limit: String(pageSize), cursor: pager.cursor }, signal);
}

/**
 * @param {Expiries} list
 * @returns {Child[]}
 */
function pageView(list) {
  const { expiries, cursor } = list;
  return [
    ...coverage(list),
    expiries.length ? expiriesTable("Expired locks", expiries, true) : emptyView(list),
    pager.view(expiries.length === 1 ? "1 expiry" : `${number(expiries.length)} expiries`, cursor, poller.result.at),
  ];
}

/**
 * @param {Expiries} list
 * @returns {HTMLElement}
 */
function emptyView({ complete_ms: completeMs }) {
  if (pager.cursor) return empty("No more expiries", "The nodes no longer have the expiries of this page.");
  return empty(`No ${shown?.prefix || shown?.holder ? "matching " : ""}expiries in the last ${duration(completeMs)}`,
    "A lock appears here if its lease expires while it is held, and you may read it.");
}

/**
 * Says what a list of expiries may lack.
 * @param {Expiries} list
 * @returns {Child[]}
 */
export function coverage({ complete_ms: completeMs, silent_nodes: silent }) {
  return [
    silent > 0 && notice("warn", "The list may be incomplete.", `${count(silent, "node")} did not respond.`),
    h("p", { class: "coverage muted", "data-key": "coverage" },
      `The list of expiries is complete for the last ${duration(completeMs)}. A node forgets them when it restarts or runs out of room, so search the logs for older ones.`),
  ];
}

/**
 * @param {string} label
 * @param {Expiry[]} expiries
 * @param {boolean} named whether to show the locks' names
 * @returns {HTMLElement}
 */
export function expiriesTable(label, expiries, named) {
  const columns = [
    { title: "Lock", class: "mono" }, { title: "Holder" },
    { title: "Token", class: "number wide" }, { title: "Held for", class: "number wide" }, { title: "Expired", class: "number" },
  ];
  const first = named ? 0 : 1;
  return table(label, columns.slice(first), expiries.map((expiry) => ({
    key: `${expiry.fencing_token} ${expiry.lock_key}`,
    cells: [
      h("a", { href: locksUrl({ prefix: "", holder: "", lock: expiry.lock_key }) }, userText(expiry.lock_key)),
      client(expiry),
      expiry.fencing_token,
      timeHeld(expiry) ?? "–",
      `${duration(expiry.age_ms)} ago`,
    ].slice(first),
  })));
}

/** @param {Route | undefined} route undefined leaves the page */
export function showExpiries(route) {
  if (route?.prefix === shown?.prefix && route?.holder === shown?.holder) return;
  shown = route;
  prefixInput.value = visibleName(route?.prefix ?? "");
  holderInput.value = visibleName(route?.holder ?? "");
  pager.reset();
  if (route) poller.start();
  else poller.stop();
}

byId("expiry-search", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  location.replace(expiriesUrl(unescaped(prefixInput.value), unescaped(holderInput.value)));
});
