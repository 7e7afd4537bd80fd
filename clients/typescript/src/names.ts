// The names of claims and holders.

import type { Wanted } from "./messages.js";

/** Names a lock or an election in errors. */
export function labelOf(kind: Wanted["kind"], name: string): string {
  return `${kind === "lock" ? "lock" : "the leadership of"} ${JSON.stringify(name)}`;
}

/** Returns a unique name that tells an operator the host and process of a holder. */
export function holderName(): string {
  const host = process.getBuiltinModule("node:os").hostname();
  const random = process.getBuiltinModule("node:crypto").randomBytes(8);
  return `${host.slice(0, 200)}:${process.pid}:${random.toString("hex")}`;
}
