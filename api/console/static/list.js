// The searchable list of locks.

import { ApiError, listLocks, readablePrefixes } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, duration, number, unescaped, visibleName } from "./format.js";
import { Pager } from "./pager.js";
import { badge, client, empty, resultView, table, timeHeld, userText } from "./parts.js";
import { Poller } from "./poll.js";
import { currentRoute, expiriesUrl, locksUrl, sortOf } from "./route.js";
import { currentLogin } from "./session.js";

/** @import { Page, Summary } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Result } from "./poll.js" */
/** @import { Route } from "./route.js" */
/** @typedef {Page & {narrowedTo?: string}} Listed narrowedTo replaced a prefix that the user may not read */

const pageSize = 50;
const typingPauseMs = 250;

const root = byId("list", HTMLElement);
const prefixInput = byId("prefix", HTMLInputElement);
const holderInput = byId("holder", HTMLInputElement);
const sortInput = byId("sort", HTMLSelectElement);

/** @type {Route | undefined} */
let shown;
/** Nonzero while typed text has not reached the URL. */
let typingTimer = 0;
/** Whether the console may choose a prefix for the user, who has not searched since following a link to this view. */
let landing = false;

const poller = new Poller({ load, show, intervalMs: 2000 });
const pager = new Pager(() => {
  poller.start();
  byId("list-title", HTMLElement).focus(); // the button is gone while the page loads
});
const permissions = new Poller({
  load: (signal) => readablePrefixes(currentLogin()?.name ?? "", signal),
  show: () => show(poller.result),
  intervalMs: 10_000,
});

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Listed>}
 */
async function load(signal) {
  const { prefix, holder, sort } = currentRoute();
  const query = { prefix, holder, sort: sort === "name" ? "" : sort, values: "true", details: "true", limit: String(pageSize), cursor: pager.cursor };
  try {
    return await listLocks(query, signal);
  } catch (error) {
    if (!prefix || ApiError.from(error).kind !== "denied") throw error;
    // The permission for a lock covers NAME/, but not the other names that start with NAME.
    return { ...await listLocks({ ...query, prefix: `${prefix}/` }, signal), narrowedTo: `${prefix}/` };
  }
}

/** @param {Result<Listed>} result */
function show(result) {
  const denied = result.error?.kind === "denied";
  const [home] = permissions.result.data ?? [];
  if (denied && landing && !shown?.prefix && home) {
    landing = false;
    location.replace(locksUrl({ prefix: home }));
    return;
  }
  render(root, prefixChoices(), ...(denied ? [deniedView()] : resultView(result, pageView)));
}

/**
 * @param {Listed} page
 * @returns {Child[]}
 */
function pageView(page) {
  return [
    page.narrowedTo && h("p", { class: "muted note" }, "Your permissions limit this search to ", userText(page.narrowedTo), "."),
    page.locks.length ? locksTable(page.locks) : emptyView(page.narrowedTo ?? shown?.prefix),
    pager.view(count(page.locks.length, "lock"), page.cursor, poller.result.at),
  ];
}

/** @returns {Child} the links to the prefixes of a user who may not read all locks */
function prefixChoices() {
  const prefixes = permissions.result.data ?? [];
  return prefixes.length > 0 && !prefixes.includes("") && h("p", { class: "choices", "data-key": "choices" },
    h("span", { class: "muted" }, "Your prefixes:"),
    ...prefixes.map((prefix) => h("a", { href: locksUrl({ prefix }), "data-key": prefix, "aria-current": prefix === shown?.prefix }, userText(prefix))));
}

/** @returns {HTMLElement} */
function deniedView() {
  const { data, error } = permissions.result;
  if (currentLogin() && !data && !error) return h("p", { class: "empty" }, "Loading…");
  return empty(shown?.prefix ? "You may not list the locks with this prefix" : "You may not list all locks",
    data?.length ? "Choose one of your prefixes." : "Search for a prefix that your roles may read, or ask an administrator for read permission.");
}

/**
 * @param {string} [prefix]
 * @returns {HTMLElement}
 */
function emptyView(prefix = "") {
  if (pager.cursor) return empty("No more locks", "The locks on this page have been released.");
  if (shown?.holder) return empty("No matching locks", `No lock${prefix ? " with this prefix" : ""} has a holder whose name or metadata contains `, userText(shown.holder), ".");
  const expired = h("a", { href: expiriesUrl(prefix) }, "Show recent expiries");
  if (prefix) return empty("No matching locks", "No held lock has a name that starts with ", userText(prefix), ". ", expired);
  return empty("No locks are held", "A lock appears here while it has a holder or a waiter. ", expired);
}

/**
 * @param {Summary[]} locks
 * @returns {HTMLElement}
 */
function locksTable(locks) {
  const columns = [
    { title: "Lock" }, { title: "Holder" },
    { title: "Held for", class: "number" }, { title: "Waiters", class: "number wide" }, { title: "Longest wait", class: "number" },
  ];
  return table("Locks", columns, locks.map((lock) => {
    const { lock_key: name, holders: [first] } = lock;
    const current = name === shown?.lock;
    return {
      key: name,
      current,
      cells: [
        h("a", { href: locksUrl({ lock: name }), "aria-current": current }, userText(name)),
        holderCell(lock),
        (first && timeHeld(first)) ?? "–",
        waitersCell(lock),
        longestWait(lock),
      ],
    };
  }));
}

/**
 * @param {Summary} lock
 * @returns {HTMLElement}
 */
function holderCell({ holders: [first], holder_count: total, delayed_token: delayed, minimum_hold: minimum, former_holder: former }) {
  if (first) return client(first, total > 1 && h("span", { class: "muted" }, ` +${number(total - 1)}`));
  const state = badge("plain", minimum ? "Minimum hold" : delayed ? "Lock delay" : "None");
  return h("div", {}, state, former && " ", former && client(former));
}

/**
 * Highlights only the waiters that are not standbys, whose wait is no fault.
 * @param {Summary} lock
 * @returns {HTMLElement}
 */
function waitersCell({ waiters, standbys = 0 }) {
  if (!waiters) return h("span", { class: "muted zero" }, "0");
  return h("div", {},
    waiters > standbys && badge("warn", number(waiters - standbys)),
    standbys > 0 && h("div", { class: "note muted" }, waiters > standbys && "+", count(standbys, "standby")));
}

/**
 * @param {Summary} lock
 * @returns {string}
 */
function longestWait({ longest_wait_ms: ms, longest_wait_is_lower_bound: atLeast }) {
  return ms === undefined ? "–" : `${atLeast ? "≥ " : ""}${duration(ms)}`;
}

function cancelTyping() {
  clearTimeout(typingTimer);
  typingTimer = 0;
}

function search() {
  cancelTyping();
  landing = false;
  location.replace(locksUrl({ prefix: unescaped(prefixInput.value), holder: unescaped(holderInput.value), sort: sortOf(sortInput.value) }));
}

/**
 * Sets a search field, but keeps the user's own spelling of the same text.
 * @param {HTMLInputElement} input
 * @param {string} text
 */
function fill(input, text) {
  if (unescaped(input.value) !== text) input.value = visibleName(text);
}

/** @param {Route | undefined} route undefined hides the list */
export function showList(route) {
  const before = shown;
  shown = route;
  if (route && !before && currentLogin()) permissions.start();
  // Only typing empties the search on purpose. The link in the header and the Back button do not.
  if (!before || route?.prefix !== unescaped(prefixInput.value)) landing = !typingTimer;
  if (!route) {
    cancelTyping();
    poller.stop();
    permissions.stop();
    byId("search", HTMLFormElement).reset();
  } else if (route.prefix !== before?.prefix || route.holder !== before.holder || route.sort !== before.sort) {
    if (!typingTimer) {
      fill(prefixInput, route.prefix);
      fill(holderInput, route.holder);
    }
    sortInput.value = route.sort;
    pager.reset();
    poller.start();
  } else {
    show(poller.result);
  }
}

export function refreshList() {
  poller.refresh();
}

/** @param {string} name the lock whose link gets the focus, if it is listed */
export function focusList(name) {
  const row = [...root.querySelectorAll("tr")].find((tr) => tr.dataset.key === name);
  (row?.querySelector("a") ?? prefixInput).focus();
}

export function focusSearch() {
  prefixInput.focus();
  prefixInput.select();
}

for (const input of [prefixInput, holderInput]) {
  input.addEventListener("input", () => {
    clearTimeout(typingTimer);
    typingTimer = setTimeout(search, typingPauseMs);
  });
  // A form with several fields and no button is not submitted by Enter.
  input.addEventListener("keydown", ({ key }) => key === "Enter" && search());
}
sortInput.addEventListener("change", search);
byId("list-pane", HTMLElement).addEventListener("keydown", (event) => {
  if (event.key !== "ArrowDown" && event.key !== "ArrowUp") return;
  const stops = [prefixInput, ...root.querySelectorAll("td a")].filter((stop) => stop instanceof HTMLElement);
  const { target } = event;
  if (target === sortInput || target instanceof HTMLButtonElement) return;
  const at = Math.max(stops.findIndex((stop) => stop === target), 0); // everything above the table counts as the first stop
  event.preventDefault();
  stops[at + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
});
