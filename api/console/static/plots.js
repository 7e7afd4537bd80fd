// Plots the node's request rate and latency since the console was opened.

import { ApiError, metrics } from "./api.js";
import { byId, h, render } from "./dom.js";
import { duration, number } from "./format.js";
import { resultView } from "./parts.js";
import { Poller } from "./poll.js";
import { linearScale, logScale } from "./scale.js";
import { latencyMs, total, Traffic } from "./traffic.js";

/** @import { Child } from "./dom.js" */
/** @import { Scale } from "./scale.js" */
/** @import { Interval } from "./traffic.js" */
/** @typedef {{name: string, color: string, value: (interval: Interval) => number | undefined}} Series */
/** @typedef {{title: string, format: (value: number) => string, scale: (values: number[]) => Scale, series: Series[]}} Plot */

/** @type {Plot} */
const rate = {
  title: "Rate",
  format: (perSecond) => `${number(perSecond)}/s`,
  scale: linearScale,
  series: [
    { name: "All", color: "--heat", value: (interval) => total(interval) / interval.seconds },
    { name: "Failed", color: "--bad", value: (interval) => interval.failed / interval.seconds },
  ],
};
/** @type {Plot} */
const latency = {
  title: "Latency",
  format: (ms) => (ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`),
  scale: logScale,
  series: [
    { name: "p99", color: "--heat", value: (interval) => latencyMs(interval, 0.99) },
    { name: "Median", color: "--accent", value: (interval) => latencyMs(interval, 0.5) },
  ],
};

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
  return [h("div", { class: "plots" }, plot(rate, intervals), plot(latency, intervals))];
}

/**
 * Draws each series as an area in front of the previous one.
 * @param {Plot} kind
 * @param {Interval[]} intervals
 * @returns {HTMLElement}
 */
function plot({ title, format, scale, series }, intervals) {
  const [first] = intervals;
  const last = intervals.at(-1);
  if (!first || !last) return h("p", { class: "empty" }, `${title}: waiting for a second sample…`);
  const highest = intervals.map((interval) => Math.max(...series.map(({ value }) => value(interval) ?? 0)));
  const peak = Math.max(...highest);
  const { ticks, height } = scale(highest);
  /** @type {(value: number | undefined) => string} */
  const label = (value) => (value === undefined ? "–" : format(value));
  /** @type {(time: number) => string} */
  const x = (time) => `${(100 * (time - first.from)) / (last.to - first.from)}%`;
  /** @type {(time: number, value: number | undefined) => string} */
  const point = (time, value) => `${x(time)} ${100 - 100 * height(value ?? 0)}%`;
  const areas = series.map(({ color, value }) => {
    const outline = intervals.flatMap((i) => [point(i.from, 0), point(i.from, value(i)), point(i.to, value(i)), point(i.to, 0)]);
    return h("div", { style: `background: var(${color}); clip-path: polygon(${outline.join()})` });
  });
  const marks = intervals.flatMap(({ from, to }, i) => {
    const value = highest[i] ?? 0;
    return value > Math.max(...ticks) ? [h("span", { class: "clipped", style: `left: ${x((from + to) / 2)}`, title: format(value) }, "▲")] : [];
  });
  return h("section", { "aria-label": title },
    h("div", { class: "title" },
      h("h3", {}, title, peak ? ` · peak ${format(peak)}` : " · no requests"),
      ...series.map(({ name, color, value }) => h("span", { class: "series", style: `border-color: var(${color})` }, `${name} ${label(value(last))}`))),
    h("div", { class: "plot", role: "img", "aria-label": `${title} over ${duration(last.to - first.from)}` },
      ...areas, ...marks, h("div", { class: "axis" }, ...ticks.map((tick) => h("div", {}, h("span", {}, format(tick)))))),
    h("div", { class: "title muted times" },
      h("span", {}, new Date(first.from).toLocaleTimeString()),
      marks.length > 0 && h("span", {}, "▲ exceeds the scale"),
      h("span", {}, new Date(last.to).toLocaleTimeString())));
}
