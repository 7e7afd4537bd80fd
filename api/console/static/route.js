// The state in the URL's fragment, which makes every view linkable.

/** @typedef {{page: "locks" | "expiries" | "cluster" | "load" | "usage", prefix: string, holder: string, sort: "wait" | "waiters" | "name", lock: string, under: string}} Route */

/** @type {Route["page"][]} */
const pages = ["locks", "expiries", "cluster", "load", "usage"];

export const shardsUrl = "#/cluster?section=shards";

/**
 * @param {string | null} text
 * @returns {Route["sort"]}
 */
export function sortOf(text) {
  return text === "name" || text === "waiters" ? text : "wait";
}

/** @returns {Route} */
export function currentRoute() {
  const [path, ...query] = location.hash.split("?");
  const params = new URLSearchParams(query.join("?"));
  return {
    page: pages.find((page) => path === `#/${page}`) ?? "locks",
    prefix: params.get("prefix") ?? "",
    holder: params.get("holder") ?? "",
    sort: sortOf(params.get("sort")),
    lock: params.get("lock") ?? "",
    under: params.get("under") ?? "",
  };
}

/** Replaces the current entry of the tab's history with the start page. */
export function resetRoute() {
  history.replaceState(null, "", "#/locks");
}

/**
 * Marks the current entry of the tab's history as a user's own. If it belongs to another user, it is reset first, so
 * that neither a login nor the Back button shows that user's search. A link that was just opened has no owner.
 * @param {string} user
 */
export function claimRoute(user) {
  if ((history.state?.user ?? user) !== user) resetRoute();
  history.replaceState({ user }, "");
}

/**
 * Returns the URL of the locks page with some of its state changed.
 * @param {Partial<Route>} change
 * @returns {string}
 */
export function locksUrl(change) {
  const { prefix, holder, sort, lock } = { ...currentRoute(), ...change };
  const params = new URLSearchParams();
  if (prefix) params.set("prefix", prefix);
  if (holder) params.set("holder", holder);
  if (sort !== "wait") params.set("sort", sort);
  if (lock) params.set("lock", lock);
  return params.size ? `#/locks?${params}` : "#/locks";
}

/**
 * @param {string} prefix
 * @param {string} [holder]
 * @returns {string}
 */
export function expiriesUrl(prefix, holder) {
  const params = new URLSearchParams();
  if (prefix) params.set("prefix", prefix);
  if (holder) params.set("holder", holder);
  return params.size ? `#/expiries?${params}` : "#/expiries";
}
