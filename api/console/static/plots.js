// Plots the node's request rate and latency since the console was opened.

import { ApiError, metrics } from "./api.js";
import { byId, h, render } from "./dom.js";
import { duration, number } from "./format.js";
import { resultView } from "./parts.js";
import { Poller } from "./poll.js";
import { latencyMs, total, Traffic } from "./traffic.js";

/** @import { Child } from "./dom.js" */
/** @import { Interval } from "./traffic.js" */
/** @typedef {{name: string, color: string, value: (interval: Interval) => number | undefined}} Series */

/** @type {Series[]} */
const rates = [
  { name: "All", color: "--heat", value: (interval) => total(interval) / interval.seconds },
  { name: "Failed", color: "--bad", value: (interval) => interval.failed / interval.seconds },
];
/** @type {Series[]} */
const latencies = [
  { name: "p99", color: "--heat", value: (interval) => latencyMs(interval, 0.99) },
  { name: "Median", color: "--accent", value: (interval) => latencyMs(interval, 0.5) },
];

const traffic = new Traffic();

export const plots = new Poller({
  load,
  show: (result) => render(byId("plots", HTMLElement), ...resultView(result, view)),
  intervalMs: 3000,
  ignoresPause: true,
});

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Interval[]>}
 */
async function load(signal) {
  const text = await metrics(signal);
  if (text === undefined) throw new ApiError("other", 0, "cannot read /metrics");
  traffic.record(text, Date.now());
  return traffic.intervals;
}

/**
 * @param {Interval[]} intervals
 * @returns {Child[]}
 */
function view(intervals) {
  return [h("div", { class: "plots" }, plot("Rate", "/s", rates, intervals), plot("Latency", " ms", latencies, intervals))];
}

/**
 * Draws each series as an area in front of the previous one.
 * @param {string} title
 * @param {string} unit
 * @param {Series[]} series
 * @param {Interval[]} intervals
 * @returns {HTMLElement}
 */
function plot(title, unit, series, intervals) {
  const [first] = intervals;
  const last = intervals.at(-1);
  if (!first || !last) return h("p", { class: "empty" }, `${title}: waiting for a second sample…`);
  const peak = Math.max(...series.flatMap(({ value }) => intervals.map((interval) => value(interval) ?? 0)));
  /** @type {(value: number | undefined) => string} */
  const label = (value) => (value === undefined ? "–" : number(value) + unit);
  /** @type {(time: number, value: number | undefined) => string} */
  const point = (time, value) => `${(100 * (time - first.from)) / (last.to - first.from)}% ${value ? 100 - (100 * value) / peak : 100}%`;
  const areas = series.map(({ color, value }) => {
    const outline = intervals.flatMap((i) => [point(i.from, 0), point(i.from, value(i)), point(i.to, value(i)), point(i.to, 0)]);
    return h("div", { style: `background: var(${color}); clip-path: polygon(${outline.join()})` });
  });
  return h("section", { "aria-label": title },
    h("div", { class: "title" },
      h("h3", {}, `${title} · peak ${label(peak)}`),
      ...series.map(({ name, color, value }) => h("span", { class: "series", style: `border-color: var(${color})` }, `${name} ${label(value(last))}`))),
    h("div", { class: "plot", role: "img", "aria-label": `${title} over ${duration(last.to - first.from)}` }, ...areas),
    h("div", { class: "title muted" }, ...[first.from, last.to].map((time) => h("span", {}, new Date(time).toLocaleTimeString()))));
}
