// Checks arguments at run time, because JavaScript callers have no types. No message quotes a secret.

import { labelOf } from "./names.js";
import type { ClientOptions, LeadOptions, LockOptions, TlsOptions } from "./types.js";

/** The server's limit for a wait and a minimum hold: 365 days. */
export const MAX_DURATION = 365 * 24 * 3600 * 1000;
const MAX_CAPACITY = 1 << 20;
/** The server takes a value with this prefix for an entry of the lock API. */
const ENTRY_PREFIX = "latchkey.lock/1 ";

type Check = (name: string, value: unknown) => void;

function must(description: string, test: (value: unknown) => boolean): Check {
  return (name, value) => {
    if (!test(value)) throw new TypeError(`${name} must be ${description}`);
  };
}

function between(min: number, max: number, integer = false): Check {
  return (name, value) => {
    if (typeof value !== "number") throw new TypeError(`${name} must be a number`);
    if (value >= min && value <= max && (!integer || Number.isInteger(value))) return;
    const unit = integer ? "an integer" : "a number of milliseconds";
    throw new RangeError(`${name} must be ${unit} from ${min} to ${max}, not ${value}`);
  };
}

/** Lone surrogates are rejected, because different names would have the same UTF-8 encoding. */
function text(minBytes: number, maxBytes: number): Check {
  return (name, value) => {
    if (typeof value !== "string" || /\p{Surrogate}/u.test(value)) throw new TypeError(`${name} must be a string of valid Unicode`);
    const bytes = Buffer.byteLength(value);
    if (bytes < minBytes || bytes > maxBytes) throw new RangeError(`${name} must have ${minBytes} to ${maxBytes} bytes, not ${bytes}`);
  };
}

/** Rejects unknown fields, so that a misspelled option does not silently get its default. */
function fields<T>(checks: Record<keyof T, Check>): Check {
  const known = new Map<string, Check>(Object.entries(checks));
  return (name, value) => {
    if (typeof value !== "object" || value === null || Array.isArray(value) || value instanceof AbortSignal) {
      throw new TypeError(`${name} must be an object, such as {}, with any of these fields: ${[...known.keys()].join(", ")}`);
    }
    for (const field of Object.keys(value)) {
      if (!known.has(field)) throw new TypeError(`${name} has the unknown field ${field}; the fields are ${[...known.keys()].join(", ")}`);
    }
    for (const [field, check] of known) {
      const content: unknown = Reflect.get(value, field);
      if (content !== undefined) check(field, content);
    }
  };
}

const isString = (value: unknown) => typeof value === "string";
const aFunction = must("a function", (value) => typeof value === "function");
// A generator's body would run after the release.
const aWork = must("a function, and not a generator", (value) => typeof value === "function" && !/Generator/.test(value.constructor.name));
const aSignal = must("an AbortSignal", (value) => value instanceof AbortSignal);
const aTtl = between(1000, 10 * MAX_DURATION);
const aPem = must("the contents of a PEM file, not its path", (value) => {
  return (isString(value) || value instanceof Uint8Array) && Buffer.from(value).includes("-----BEGIN ");
});

const lockOptions = fields<LockOptions>({
  ttlMs: aTtl,
  waitMs: between(0, Infinity),
  shared: must("a boolean", (value) => typeof value === "boolean"),
  capacity: between(1, MAX_CAPACITY, true),
  permits: between(1, MAX_CAPACITY, true),
  metadata: text(0, 4096),
  holdAtLeastMs: between(0, MAX_DURATION),
  signal: aSignal,
});
const leadOptions = fields<LeadOptions>({ ttlMs: aTtl, value: text(0, 4096), signal: aSignal });
const clientOptions = fields<ClientOptions>({
  endpoints: must("a string or an array of strings", (value) => [value].flat().every(isString)),
  tls: fields<TlsOptions>({ ca: aPem, cert: aPem, key: aPem }),
  user: must("a string that is not empty", (value) => isString(value) && value !== ""),
  password: must("a string", isString),
  credentials: aFunction,
  requestTimeoutMs: between(100, MAX_DURATION),
});

/** Runs the checks of a call, and names its lock or election in their error. */
function checkCall(kind: "lock" | "term", name: string, work: unknown, checkOptions: () => void): void {
  text(1, 1024)("name", name);
  try {
    checkOptions();
    aWork("the third argument", work);
  } catch (error) {
    if (!(error instanceof TypeError || error instanceof RangeError)) throw error;
    const Invalid = error instanceof TypeError ? TypeError : RangeError;
    throw new Invalid(`cannot acquire ${labelOf(kind, name)}: ${error.message}`);
  }
}

export function checkLock(name: string, options: LockOptions, work: unknown): void {
  checkCall("lock", name, work, () => {
    lockOptions("options", options);
    const { shared, capacity, permits } = options;
    if (shared && capacity !== undefined) throw new TypeError("shared and capacity cannot be combined");
    if (permits !== undefined && capacity === undefined) throw new TypeError("permits requires capacity");
    if (permits !== undefined) between(1, capacity ?? 1, true)("permits", permits);
  });
}

export function checkLead(name: string, options: LeadOptions, work: unknown): void {
  checkCall("term", name, work, () => {
    leadOptions("options", options);
    if (options.value?.startsWith(ENTRY_PREFIX)) {
      throw new RangeError(`value must not start with "${ENTRY_PREFIX}", which marks the entries of locks`);
    }
  });
}

export function checkClient(options: ClientOptions): void {
  clientOptions("options", options);
  const { user, password, credentials, tls } = options;
  if ((user === undefined) !== (password === undefined)) throw new TypeError("user and password must be given together");
  if (credentials && user !== undefined) throw new TypeError("credentials cannot be combined with user and password");
  if ((tls?.cert === undefined) !== (tls?.key === undefined)) throw new TypeError("cert and key must be given together");
}
