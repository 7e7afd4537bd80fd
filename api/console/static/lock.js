// The holders and the queue of one lock.

import { getLock } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, duration, number, visible } from "./format.js";
import { showFormerHolders } from "./former.js";
import { History } from "./history.js";
import { refreshList } from "./list.js";
import { badge, clientName, empty, fact, notice, ownerOf, resultView, timeHeld, userLines, userText } from "./parts.js";
import { Poller } from "./poll.js";
import { confirmRelease } from "./release.js";

/** @import { Entry, Lock } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Result } from "./poll.js" */
/** @import { Target } from "./release.js" */

const batchSize = 50;

const pane = byId("lock-pane", HTMLElement);
const title = byId("lock-title", HTMLElement);
const outcome = byId("lock-result", HTMLElement);
const root = byId("lock", HTMLElement);

let name = "";
/** How many holders and how many waiters are shown. */
let limit = batchSize;
let history = new History(name);

const poller = new Poller({ load, show, intervalMs: 1000 });

// Over HTTP/1.1, all tabs share six connections to the node.
document.addEventListener("visibilitychange", () => document.hidden && history.close());

// The dialog returns the focus to the button that opened it, unless that entry has disappeared meanwhile.
byId("release", HTMLDialogElement).addEventListener("close", () => {
  if (document.activeElement?.matches("body, dialog:not([open]) *")) title.focus();
});

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Lock>}
 */
async function load(signal) {
  const lock = await getLock(name, signal);
  if (!signal.aborted) history.follow(lock);
  return lock;
}

/** @param {Result<Lock>} result */
function show(result) {
  const denied = result.error?.kind === "denied";
  showFormerHolders(denied ? "" : name, history.ended()); // an empty list would pass for a lock that never expired
  if (denied) {
    render(root, empty("You may not read this lock", "It needs read permission for the prefix ", userText(`${name}/`), "."));
  } else {
    render(root, ...resultView(result, view));
  }
}

/**
 * @param {Lock} lock
 * @returns {Child[]}
 */
function view(lock) {
  const { holders, holder_count: total = holders.length, waiters, unlisted = 0, delayed_token: delayToken } = lock;
  if (!holders.length && !waiters.length && !delayToken) {
    return [name.includes("\uFFFD")
      ? empty("No lock has exactly this name", "The console cannot open a lock whose name is not valid UTF-8. Use etcdctl.")
      : empty("This lock is free", "It has no holder and no waiter.")];
  }
  return [
    delayToken !== undefined && delayView(delayToken, lock),
    holders.length > 0 && group("holder", total, holders),
    group("waiter", waiters.length + unlisted, waiters),
    unlisted > 0 && h("p", { class: "muted" }, "A browser cannot request the queue of a lock with this name. Use the latchkey locks command."),
  ];
}

/**
 * Explains the lock delay or the minimum hold that a holder has left behind.
 * @param {string} token
 * @param {Lock} lock
 * @returns {HTMLElement}
 */
function delayView(token, { delayed_ms: ms, minimum_hold: minimum, former_holder: former }) {
  const cause = minimum
    ? `The holder with token ${token} has ended, but its share of the lock stays unavailable`
    : `The lease of token ${token} ended without a release, so the lock stays unavailable`;
  const lift = () => release({ kind: minimum ? "minimum" : "delay", name, token, entry: former });
  return notice("warn", minimum ? "Minimum hold." : "Lock delay.", cause, ms ? ` for ${duration(ms)}. ` : ". ",
    h("button", { type: "button", class: "danger", click: lift }, minimum ? "Lift minimum…" : "Lift delay…"),
    former && h("p", {}, "Taken by ", h("strong", {}, clientName(former))),
    former?.metadata && h("p", { class: "metadata" }, userLines(former.metadata)));
}

/**
 * @param {"holder" | "waiter"} kind
 * @param {number} total
 * @param {Entry[]} entries
 * @returns {HTMLElement}
 */
function group(kind, total, entries) {
  const more = () => {
    const firstNew = limit;
    limit += batchSize;
    show(poller.result);
    const entry = root.querySelector(`.${kind}s`)?.children[firstNew];
    if (entry instanceof HTMLElement) entry.focus();
  };
  return h("div", { "data-key": kind },
    h("h3", {}, total ? count(total, kind) : "No waiters"),
    entries.length > 0 && h("ol", { class: `entries ${kind}s`, "aria-label": `${kind}s` },
      ...entries.slice(0, limit).map((entry, i) => entryView(kind, entry, i))),
    entries.length > limit && h("div", { class: "footer" },
      h("span", { class: "muted" }, `${number(entries.length - limit)} not shown`),
      h("button", { type: "button", click: more }, "Show more")));
}

/**
 * @param {"holder" | "waiter"} kind
 * @param {Entry} entry
 * @param {number} index
 * @returns {HTMLElement}
 */
function entryView(kind, entry, index) {
  const holds = kind === "holder";
  const token = entry.fencing_token;
  const time = holds ? timeHeld(entry) : timeWaited(entry);
  const action = holds ? "Force-release" : "Remove";
  return h("li", { "data-key": token, tabindex: -1 },
    h("div", { class: "title" },
      !holds && h("span", { class: "position" }, number(index + 1)),
      h("span", { class: "client" }, clientName(entry), " ",
        entry.of ? badge("plain", `${entry.permits} of ${count(entry.of, "permit")}`) : entry.mode === "shared" && badge("plain", "shared"),
        !holds && entry.standby && badge("plain", "standby")),
      h("button", {
        type: "button", class: "danger", "aria-label": `${action} ${visible(ownerOf(entry)) || `token ${token}`}`,
        click: () => release({ kind, name, token, entry }),
      }, `${action}…`)),
    h("dl", { class: "facts inline" },
      time && fact(holds ? "Held for" : "Waiting", time),
      entry.remaining_ms !== undefined && fact("Lease left", duration(entry.remaining_ms)),
      entry.minimum_remaining_ms !== undefined && fact("Minimum left", duration(entry.minimum_remaining_ms)),
      fact("Token", token),
      entry.holds > 1 && fact("Holds", number(entry.holds)),
      fact("Session", entry.session_id)),
    entry.metadata !== undefined && h("p", { class: "metadata" }, userLines(entry.metadata)));
}

/**
 * @param {Entry} waiter
 * @returns {string | undefined}
 */
function timeWaited({ since_epoch_ms: since, waited_ms: waited, waited_at_least_ms: least }) {
  if (since || waited) return duration(waited);
  return least ? `≥ ${duration(least)}` : undefined;
}

/** @param {Target} target */
function release(target) {
  confirmRelease(target, (message) => {
    if (name === target.name) {
      render(outcome, notice("plain", message));
      title.focus(); // the entry's button is about to disappear
    }
    poller.refresh();
    refreshList();
  });
}

/** @param {string} next the lock to show, or "" for none */
export function showLock(next) {
  if (next === name) return;
  name = next;
  limit = batchSize;
  history.close();
  history = new History(name);
  pane.hidden = !name;
  render(title, userText(name));
  render(outcome);
  if (name) {
    poller.start();
    title.focus();
  } else {
    poller.stop();
  }
}
