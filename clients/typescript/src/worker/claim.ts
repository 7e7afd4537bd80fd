// What a call waits for and then holds, and the keys of its queue.

import type { Entry, Session } from "./lease.js";
import type { Transport } from "./transport.js";

/** A lock, or the leadership of an election. */
export interface Claim {
  name: string;
  /** Names the claim in errors. */
  label: string;
  ttlMs: number;
  /** When the wait ends, by the lease clock. */
  deadline: number;
  holdAtLeastMs: number;
  /** Whether a result needs the server's confirmation that the claim was still held. */
  confirms: boolean;
  /** Returns when the session holds the claim. */
  acquire(transport: Transport, session: Session, signal: AbortSignal): Promise<Acquired>;
}

export interface Acquired {
  entry: Entry;
  /** Whether the server enforces the minimum hold. */
  hasMinimum: boolean;
}

/** Returns the key of a session's entry in a queue, as etcd's recipes name it. */
export function entryKey(name: string, sessionId: string): string {
  return `${name}/${BigInt(`0x${sessionId}`).toString(16)}`;
}

export function base64(text: string): string {
  return Buffer.from(text).toString("base64");
}
