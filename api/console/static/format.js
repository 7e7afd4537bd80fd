// Formats values for display.

const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

/**
 * @param {number} n
 * @returns {string}
 */
export function number(n) {
  return numbers.format(n);
}

/**
 * @param {number} n
 * @param {string} noun in the singular
 * @returns {string}
 */
export function count(n, noun) {
  return `${number(n)} ${noun}${n === 1 ? "" : "s"}`;
}

/**
 * @param {number} n
 * @returns {string}
 */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), units.length - 1);
  return `${number(n / 1024 ** power)} ${units[power]}`;
}

/**
 * @param {number} ms
 * @returns {string}
 */
export function duration(ms) {
  const s = Math.floor(Math.max(ms, 0) / 1000);
  if (s < 60) return `${s}s`;
  if (s < 3600) return `${Math.floor(s / 60)}m ${s % 60}s`;
  if (s < 86400) return `${Math.floor(s / 3600)}h ${Math.floor(s / 60) % 60}m`;
  return `${Math.floor(s / 86400)}d ${Math.floor(s / 3600) % 24}h`;
}

/**
 * Escapes control and invisible characters, with which one name could pass for another.
 * It also escapes a backslash that looks like the start of an escape.
 * @param {string} text
 * @returns {string}
 */
export function visible(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|\\(?=u\{)/gu, escape);
}

/**
 * Is like visible, but also escapes spaces that a reader cannot count: those at either end, repeated and unusual ones.
 * @param {string} name
 * @returns {string}
 */
export function visibleName(name) {
  return visible(name).replace(/^ +| +$| {2,}|(?! )\p{Zs}/gu, (spaces) => spaces.replace(/./gu, escape));
}

/**
 * @param {string} character
 * @returns {string}
 */
function escape(character) {
  return `\\u{${character.codePointAt(0)?.toString(16)}}`;
}

/**
 * Reverses visibleName, so that a user can search for text copied from the page.
 * @param {string} text
 * @returns {string}
 */
export function unescaped(text) {
  return text.replace(/\\u\{([0-9a-fA-F]{1,5})\}/g, (_, hex) => String.fromCodePoint(parseInt(hex, 16)));
}

/**
 * Formats a key that is not UTF-8.
 * @param {string} base64
 * @returns {string}
 */
export function binary(base64) {
  return atob(base64).replace(/[^ -~]/g, (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

/**
 * Formats a member ID as etcdctl and the metrics do.
 * @param {string} decimal
 * @returns {string}
 */
export function memberId(decimal) {
  return BigInt(decimal).toString(16);
}
