// Chooses the vertical scale of a plot.

/**
 * @typedef {object} Scale
 * @property {number[]} ticks evenly spaced from the bottom to the top
 * @property {(value: number) => number} height from 0 to 1; a value beyond the scale is clipped
 */

/** A scale always covers this many of the newest samples, which is about a minute. */
const recentSamples = 20;
/** It also covers this share of all samples, and any level that lasted for plateauSamples. So only a short spike is clipped. */
const coveredShare = 0.9;
const plateauSamples = 3;

/**
 * @param {number[]} values oldest first
 * @returns {number} the largest value that a scale must cover
 */
function reach(values) {
  const usual = [...values].sort((a, b) => a - b)[Math.floor(coveredShare * (values.length - 1))] ?? 0;
  const plateaus = values.slice(plateauSamples - 1).map((_, i) => Math.min(...values.slice(i, i + plateauSamples)));
  return Math.max(usual, ...plateaus, ...values.slice(-recentSamples));
}

/**
 * @param {number} height
 * @returns {number}
 */
function clip(height) {
  return Math.min(Math.max(height, 0), 1);
}

/**
 * Returns a scale from 0 to a round number.
 * @param {number[]} values oldest first
 * @returns {Scale}
 */
export function linearScale(values) {
  const needed = Math.max(reach(values), 1);
  const decade = 10 ** Math.floor(Math.log10(needed));
  const top = decade * ([1, 2, 5].find((factor) => decade * factor >= needed) ?? 10);
  return { ticks: [0, top / 2, top], height: (value) => clip(value / top) };
}

/**
 * Returns a scale from 0.1 to a power of ten, on which a value stays visible beside one that is 10,000 times as large.
 * @param {number[]} values oldest first
 * @returns {Scale}
 */
export function logScale(values) {
  const decades = 1 + Math.ceil(Math.log10(Math.max(reach(values), 10)));
  return {
    ticks: Array.from({ length: decades + 1 }, (_, i) => 10 ** (i - 1)),
    height: (value) => clip((Math.log10(value) + 1) / decades),
  };
}
