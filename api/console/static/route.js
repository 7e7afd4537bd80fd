// The state in the URL's fragment, which makes every view linkable.

/** @typedef {{page: "locks" | "cluster" | "load" | "usage", prefix: string, holder: string, sort: "waiters" | "name", lock: string, under: string}} Route */

/** @returns {Route} */
export function currentRoute() {
  const [path, ...query] = location.hash.split("?");
  const params = new URLSearchParams(query.join("?"));
  return {
    page: path === "#/cluster" ? "cluster" : path === "#/load" ? "load" : path === "#/usage" ? "usage" : "locks",
    prefix: params.get("prefix") ?? "",
    holder: params.get("holder") ?? "",
    sort: params.get("sort") === "name" ? "name" : "waiters",
    lock: params.get("lock") ?? "",
    under: params.get("under") ?? "",
  };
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
  if (sort === "name") params.set("sort", sort);
  if (lock) params.set("lock", lock);
  return params.size ? `#/locks?${params}` : "#/locks";
}
