// The former holders of the open lock, from its events and from the nodes' records of expiries.

import { listExpiries } from "./api.js";
import { byId, h, render } from "./dom.js";
import { coverage, expiriesTable } from "./expiries.js";
import { duration } from "./format.js";
import { client, resultView, table, userText } from "./parts.js";
import { Poller } from "./poll.js";
import { expiriesUrl } from "./route.js";

/** @import { Expiries } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Grant } from "./history.js" */

const expiryLimit = 10;

let lock = "";
/** @type {Grant[]} */
let grants = [];

const poller = new Poller({ load: (signal) => listExpiries({ lock_key: lock, limit: String(expiryLimit) }, signal), show, intervalMs: 3000 });

function show() {
  render(byId("former-holders", HTMLElement), ...(lock ? [recentHolders(), ...resultView(poller.result, earlierExpiries)] : []));
}

/** @returns {Child} */
function recentHolders() {
  const columns = [{ title: "Holder" }, { title: "Held for", class: "number" }, { title: "End" }];
  return grants.length > 0 && h("div", { "data-key": "recent" },
    h("h3", {}, "Recent holders"),
    table("Recent holders", columns, grants.map((grant) => ({ key: grant.entry.fencing_token, cells: cellsOf(grant) }))));
}

/**
 * Prefers the record of an expiry to the events, so that the times agree with the page of expiries.
 * @param {Grant} grant
 * @returns {Child[]}
 */
function cellsOf({ entry, grantedAt, end, endedAt }) {
  const expiry = poller.result.data?.expiries.find(({ fencing_token: token }) => token === entry.fencing_token);
  const heldMs = expiry?.held_ms ?? (grantedAt === undefined || endedAt === undefined ? undefined : endedAt - grantedAt);
  const ageMs = expiry?.age_ms ?? (endedAt === undefined ? undefined : performance.now() - endedAt);
  const outcome = end?.reason ? "force-released" : expiry ? "expired" : end?.event;
  return [
    client(expiry ?? entry),
    heldMs === undefined ? "–" : duration(heldMs),
    h("span", {}, outcome, ageMs !== undefined && ` ${duration(ageMs)} ago`, end?.reason && ": ", end?.reason && userText(end.reason)),
  ];
}

/**
 * Shows the expiries that are not among the recent holders.
 * @param {Expiries} list
 * @returns {Child[]}
 */
function earlierExpiries(list) {
  const earlier = list.expiries.filter((expiry) => !grants.some(({ entry }) => entry.fencing_token === expiry.fencing_token));
  return [
    h("h3", {}, "Earlier expiries"),
    earlier.length ? expiriesTable("Earlier expiries", earlier, false) : !list.more && h("p", { class: "muted" }, "None known."),
    list.more && h("p", { class: "footer" }, h("a", { href: expiriesUrl(`${lock}/`) }, "Show older expiries")),
    ...coverage(list),
  ];
}

/**
 * @param {string} name the open lock, or "" for none
 * @param {Grant[]} ended its grants that have ended, newest first
 */
export function showFormerHolders(name, ended) {
  const changed = name !== lock;
  lock = name;
  grants = ended;
  if (!changed) show();
  else if (lock) poller.start();
  else poller.stop();
}
