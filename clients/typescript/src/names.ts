// The names of claims and holders.

import type { Wanted } from "./messages.js";

/** Names a lock or an election in errors. */
export function labelOf(kind: Wanted["kind"], name: string): string {
  return `${kind === "lock" ? "lock" : "the leadership of"} ${JSON.stringify(name)}`;
}

let host: string | undefined;

/** Returns a unique name that tells an operator the host and process of a holder. */
export function holderName(): string {
  host ??= process.getBuiltinModule("node:os").hostname().slice(0, 200);
  // Unlike randomBytes, randomUUID draws from a buffer. Its first and last eight digits are all random.
  const uuid = process.getBuiltinModule("node:crypto").randomUUID();
  return `${host}:${process.pid}:${uuid.slice(0, 8)}${uuid.slice(-8)}`;
}
