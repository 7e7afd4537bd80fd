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

// A joiner is part of the spelling in three places: in an emoji, and in the two that RFC 5892 allows in domain names.
// Anywhere else it has no effect that a reader could see.
const emoji = /\p{RGI_Emoji_ZWJ_Sequence}|\p{RGI_Emoji_Tag_Sequence}/v;
// The first class has the Arabic letters that join the next one. The hamza joins none.
const betweenJoiningLetters = /(?<=[\u0620\u0626\u0628\u062A-\u062E\u0633-\u063F\u0641-\u0647\u0649\u064A\u066E\u066F\u0678-\u0687\u069A-\u06BF\u06C1\u06C2\u06CC\u06CE\u06D0\u06D1]\p{Mn}*)\u200C(?=[[\p{Script=Arabic}&&\p{Lo}]--[\u0621\u0674]])/v;
const afterVirama = /(?<=\p{Lo}[\u094D\u09CD\u0A4D\u0ACD\u0B4D\u0BCD\u0C4D\u0CCD\u0D4D\u0DCA])[\u200C\u200D](?=\p{Lo})/v;
const invisible = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|\\(?=u\{)/v;
const spellingOrInvisible = new RegExp(`(${emoji.source}|${betweenJoiningLetters.source}|${afterVirama.source})|${invisible.source}`, "gv");

/**
 * Escapes control and invisible characters, with which one name could pass for another.
 * It also escapes a backslash that looks like the start of an escape.
 * @param {string} text
 * @returns {string}
 */
export function visible(text) {
  return text.replace(spellingOrInvisible, (character, spelling) => spelling ?? escape(character));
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

/** @type {Record<string, string>} */
const goEscapes = { a: "\x07", b: "\b", f: "\f", n: "\n", r: "\r", t: "\t", v: "\v", '"': '"', "\\": "\\" };

/**
 * Decodes the escapes of Go's strconv.Quote, except those of bytes that are not UTF-8.
 * @param {string} text without its quotes
 * @returns {string}
 */
export function unquoted(text) {
  return text.replace(/\\(x[0-7][\da-f]|u[\da-f]{4}|U00(?:0[\da-f]|10)[\da-f]{4}|[abfnrtv"\\])/g,
    (_, code) => goEscapes[code] ?? String.fromCodePoint(parseInt(code.slice(1), 16)));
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
