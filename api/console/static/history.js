// The grants of one lock, which the console derives from the lock's events.

import { ApiError, watchLock } from "./api.js";

/** @import { Entry, Lock, LockEvent } from "./api.js" */
/**
 * @typedef {object} Grant
 * @property {Entry} entry
 * @property {number} [grantedAt] on the clock of performance.now, if it is known
 * @property {LockEvent} [end]
 * @property {number} [endedAt]
 */

/** How many ended grants are kept. */
const maxEnded = 10;
/** How many revisions are replayed. The shorter spans follow if a longer one has been compacted. */
const replaySpans = [10_000, 1000, 100, 10, 0];
/** The stream is closed this long after the last refresh, so that a paused tab holds no connection. */
const idleMs = 5000;

export class History {
  /** The grants by token, oldest first. @type {Map<string, Grant>} */
  #grants = new Map();
  /** The last revision whose events have all arrived. @type {bigint | undefined} */
  #seen;
  /** @type {AbortController | undefined} */
  #stream;
  #timer = 0;
  /** The holders at the last refresh. Unlike events, they have the value that names a candidate. @type {Entry[]} */
  #holders = [];

  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  /**
   * Follows the lock's events for a few more seconds.
   * @param {Lock} lock its current state
   */
  follow(lock) {
    this.#holders = lock.holders;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.close(), idleMs);
    if (this.#stream || document.hidden || lock.revision === undefined) return;
    const stream = (this.#stream = new AbortController());
    void this.#read(this.#starts(BigInt(lock.revision), lock.holders[0]), stream.signal).finally(() => {
      if (this.#stream === stream) this.#stream = undefined;
    });
  }

  close() {
    clearTimeout(this.#timer);
    this.#stream?.abort();
    this.#stream = undefined;
  }

  /** @returns {Grant[]} the grants that have ended, newest first */
  ended() {
    return [...this.#grants.values()].filter((grant) => grant.end).reverse();
  }

  /**
   * Returns the revisions at which to try to start, earliest first. A holder's grant is not before its token.
   * @param {bigint} revision
   * @param {Entry | undefined} holder
   * @returns {bigint[]}
   */
  #starts(revision, holder) {
    const starts = replaySpans.map((span) => revision + 1n - BigInt(span)).map((from) => (from < 1n ? 1n : from));
    if (holder) starts.push(BigInt(holder.fencing_token));
    const next = (this.#seen ?? 0n) + 1n;
    // A tab that has been away for long skips what a new one would not replay.
    if (starts.some((from) => from <= next)) starts.push(next);
    return [...new Set(starts.filter((from) => from >= next))].sort((a, b) => Number(a - b));
  }

  /**
   * After a failure, the next refresh opens the stream again, and reports what is wrong.
   * @param {bigint[]} starts
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  async #read(starts, signal) {
    for (const from of starts) {
      try {
        for await (const message of watchLock(this.name, from, signal)) {
          if (typeof message === "bigint") this.#seen = message;
          else this.#apply(message);
        }
        return;
      } catch (error) {
        if (ApiError.from(error).status !== 410) return;
      }
    }
  }

  /** @param {LockEvent} event */
  #apply(event) {
    const token = event.fencing_token;
    const granted = event.event === "granted";
    // An entry that was granted at once is as old as its request, which is known even after a restart of the node.
    const ageMs = granted && event.revision === token && event.since_epoch_ms ? event.waited_ms : event.age_ms;
    const at = ageMs === undefined ? undefined : performance.now() - ageMs;
    if (granted) {
      this.#grants.set(token, { entry: event, grantedAt: at });
    } else if (["released", "expired", "ended"].includes(event.event)) {
      const grantedAt = this.#grants.get(token)?.grantedAt;
      const entry = this.#holders.find((holder) => holder.fencing_token === token) ?? event;
      this.#grants.delete(token); // it moves to the end
      this.#grants.set(token, { entry, grantedAt, end: event, endedAt: at });
      for (const old of this.ended().slice(maxEnded)) this.#grants.delete(old.entry.fencing_token);
    }
  }
}
