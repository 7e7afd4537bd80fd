// Shows the findings of the server's check, with links to the pages that their remedies need.

import { h } from "./dom.js";
import { count, unquoted, visible } from "./format.js";
import { notice, userText } from "./parts.js";
import { expiriesUrl, locksUrl, shardsUrl } from "./route.js";
import { focusShards } from "./shards.js";

/** @import { Check, ConsoleRemedy, Finding } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Overview } from "./overview.js" */
/** @import { Route } from "./route.js" */

// Outside the cluster page, more findings would push the content off the screen.
const briefFindings = 3;
const quoted = /"((?:[^"\\]|\\.)*)"/;

/**
 * The cluster page shows all findings. The others show the first problems, and the locks page also the warnings that lead to it.
 * @param {Check} check
 * @param {Route["page"] | undefined} page
 * @param {Overview | undefined} cluster
 * @returns {Child[]}
 */
export function findings({ problems, warnings }, page, cluster) {
  const all = page === "cluster";
  const relevant = warnings.filter((warning) => all || (page === "locks" && warning.console?.page === page));
  const views = [
    ...problems.map((problem) => findingView("bad", problem, cluster)),
    ...relevant.map((warning) => findingView("warn", warning, cluster)),
  ];
  if (all || views.length <= briefFindings) return views;
  return [
    ...views.slice(0, briefFindings),
    notice(problems.length > briefFindings ? "bad" : "warn", `${count(views.length - briefFindings, "more finding")}.`,
      h("a", { href: "#/cluster" }, "Show all findings")),
  ];
}

/**
 * @param {"bad" | "warn"} tone
 * @param {Finding} finding
 * @param {Overview | undefined} cluster
 * @returns {HTMLElement}
 */
function findingView(tone, { text, remedy, console: own }, cluster) {
  const target = own && link(own, cluster);
  // A text changes with its figures, which must not replace the link under the pointer.
  const key = `${tone} ${target?.getAttribute("href") ?? text}`;
  return h("div", { class: `notice ${tone}`, role: tone === "bad" && "alert", "data-key": key },
    h("strong", {}, tone === "bad" ? "Problem: " : "Warning: ", ...(own ? withNames(text) : [visible(text)])), " ",
    h("p", {}, `Remedy: ${visible(own?.text ?? remedy)}`, target && ". ", target));
}

/**
 * Shows the names of locks and holders in a text as on the other pages. The server has quoted them for a terminal.
 * @param {string} text
 * @returns {Child[]}
 */
function withNames(text) {
  return text.split(quoted).flatMap((part, i) => (i % 2 ? ['"', userText(unquoted(part)), '"'] : [visible(part)]));
}

/**
 * @param {ConsoleRemedy} remedy
 * @param {Overview | undefined} cluster
 * @returns {HTMLElement | undefined}
 */
function link({ page, prefix = "", lock = "", node = "" }, cluster) {
  switch (page) {
    case "locks":
      return h("a", { href: locksUrl({ prefix, holder: "", sort: "wait", lock }) }, lock ? "Show the lock" : "Show the locks");
    case "expiries":
      return h("a", { href: expiriesUrl(prefix) }, "Show the expiries");
    case "shards": // the URL does not change at a second click
      return h("a", { href: shardsUrl, click: focusShards }, "Show the shards");
    case "usage":
      return h("a", { href: "#/usage" }, "Show the usage");
    case "load":
      return cluster && loadLink(node, cluster);
    default:
      return undefined;
  }
}

/**
 * Links to a member's load, which only its own console shows.
 * @param {string} node
 * @param {Overview} cluster
 * @returns {HTMLElement | undefined}
 */
function loadLink(node, { members, status }) {
  const member = members.find(({ name }) => name === node);
  const label = ["Show the load of ", userText(node)];
  if (member?.ID === status.header.member_id) return h("a", { href: "#/load" }, ...label);
  const address = member?.clientURLs?.find((url) => /^https?:\/\//.test(url));
  return address ? h("a", { href: `${address}/ui/#/load` }, ...label) : undefined;
}
