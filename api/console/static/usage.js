// The usage page: rankings of prefixes and users. It never polls, because each request scans the store.

import { ApiError, getUsage } from "./api.js";
import { byId, h, render } from "./dom.js";
import { binary, bytes, duration, number } from "./format.js";
import { badge, empty, needsAllKeys, notice, table, userText } from "./parts.js";

/** @import { Ranking, Usage } from "./api.js" */
/** @import { Child } from "./dom.js" */

// These follow the server's rule for the segments of a key.
const segments = /.[^/:]{0,94}.?/gs;
const wholeSegment = /^(.+[/:]|.{96})$/s;

const root = byId("rankings", HTMLElement);
const period = byId("usage-period", HTMLSelectElement);
const order = byId("usage-order", HTMLSelectElement);

/** The prefix in base64. */
let prefix = "";
/** @type {AbortController | undefined} */
let request;

async function scan() {
  request?.abort();
  const { signal } = (request = new AbortController());
  render(root, empty("Scanning…", "A large store can take a few minutes. Leaving this page cancels the scan."));
  try {
    const usage = await getUsage({ prefix_base64: prefix, window_seconds: Number(period.value), by_count: order.value === "count" }, signal);
    if (!signal.aborted) render(root, ...view(usage));
  } catch (thrown) {
    if (signal.aborted) return;
    const { kind, message } = ApiError.from(thrown);
    render(root, kind === "denied" ? needsAllKeys("the usage") : notice("bad", "The scan failed.", message));
  }
}

/**
 * @param {Usage} usage
 * @returns {Child[]}
 */
function view({ live, history, writes, users, window_seconds: seconds, warnings }) {
  const parts = atob(prefix).match(segments) ?? [];
  return [
    h("p", { class: "path" }, link("", "All keys"), ...parts.flatMap((part, i) => [" › ", link(btoa(parts.slice(0, i + 1).join("")), label(btoa(part)))])),
    h("p", { class: "muted" }, `Scanned at ${new Date().toLocaleTimeString()}. Writes cover the last ${duration(seconds * 1000)}.`),
    warnings.length > 0 && notice("warn", "The figures are partial.", h("ul", {}, ...warnings.map((text) => h("li", {}, userText(text))))),
    h("div", { class: "rankings" },
      ranking("Live data", "Prefix", "Keys", live), ranking("History", "Prefix", "Versions", history),
      ranking("Writes by prefix", "Prefix", "Writes", writes), ranking("Writes by user", "User", "Writes", users)),
  ];
}

/**
 * @param {string} base64
 * @returns {Child}
 */
function label(base64) {
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return base64 ? userText(decoder.decode(Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)))) : h("em", {}, "No user");
  } catch {
    return binary(base64);
  }
}

/**
 * @param {string} base64
 * @param {Child} text
 * @returns {HTMLElement}
 */
function link(base64, text) {
  return h("a", { href: `#/usage?${new URLSearchParams({ under: base64 })}` }, text);
}

/**
 * @param {string} title
 * @param {"Prefix" | "User"} subject
 * @param {string} unit
 * @param {Ranking} all
 * @returns {HTMLElement}
 */
function ranking(title, subject, unit, all) {
  const by = order.value === "count" ? "count" : "bytes";
  const rows = all.rows.map((row) => {
    const key = row.name_base64;
    const opens = subject === "Prefix" && wholeSegment.test(atob(key).slice(atob(prefix).length));
    const share = h("progress", { max: all[by] || 1, value: row[by], "aria-label": "Share of the total" });
    return { key, cells: [h("div", {}, opens ? link(key, label(key)) : label(key), share), bytes(row.bytes), number(row.count)] };
  });
  rows.push({ key: "total", cells: [h("strong", {}, "Total"), bytes(all.bytes), number(all.count)] });
  return h("section", {}, h("h2", {}, title, " ", all.estimated && badge("warn", "Lower bounds")),
    table(title, [{ title: subject }, { title: "Bytes", class: "number" }, { title: unit, class: "number" }], rows));
}

/** @param {string | undefined} under the prefix in base64, or undefined to leave the page */
export function showUsage(under) {
  request?.abort();
  prefix = under ?? "";
  if (under === undefined) render(root);
  else void scan();
}

/** Restores the default period and ranking. */
export function resetUsage() {
  for (const option of [...period.options, ...order.options]) option.selected = option.defaultSelected;
}

period.addEventListener("change", scan);
order.addEventListener("change", scan);
byId("usage-scan", HTMLButtonElement).addEventListener("click", scan);
