import { sleep } from "./abort.js";
import { describe, RequestError, warn } from "./errors.js";
import { Hold } from "./hold.js";
import type { Wanted } from "./messages.js";
import { holderName } from "./names.js";
import { checkClient, checkLead, checkLock } from "./options.js";
import { profileOf } from "./profile.js";
import type { Profile } from "./thread.js";
import type { ClientOptions, LeadOptions, LockOptions, Work } from "./types.js";

const CAMPAIGN_PAUSE = 250;
/** The pause grows to this length while the endpoints belong to different clusters. */
const MAX_CAMPAIGN_PAUSE = 4000;
/** The least time between two warnings about failed campaigns. */
const WARNING_INTERVAL = 10_000;

/** A client of one Latchkey cluster. Share it within a process. It connects on demand, and needs no closing. */
export class Client {
  readonly #profile: Profile;
  #warnedAt = -Infinity;

  constructor(options: ClientOptions = {}) {
    checkClient(options);
    this.#profile = profileOf(options);
  }

  /**
   * Waits for a lock, calls `work`, and releases the lock when that has ended.
   * Returns the result of `work`, or rejects with LockLostError if the lock may have been lost meanwhile.
   * Locks are not reentrant.
   */
  async withLock<T>(name: string, options: LockOptions, work: Work<T>): Promise<T> {
    checkLock(name, options, work);
    const { ttlMs, waitMs, shared, capacity, permits, metadata, holdAtLeastMs, signal } = options;
    const wanted: Wanted = { kind: "lock", name, ttlMs, waitMs, shared, capacity, permits, metadata, holdAtLeastMs };
    return await new Hold(this.#profile, wanted).run(work, signal);
  }

  /**
   * Waits to win an election, and calls `work`. If the leadership may be lost, it aborts the grant's signal,
   * waits for `work` to end, and campaigns again. If `work` ends during its term, it resigns and returns the result.
   */
  async lead<T>(name: string, options: LeadOptions, work: Work<T>): Promise<T> {
    checkLead(name, options, work);
    const { ttlMs, signal } = options;
    // The server takes a candidate without a value for the waiter of a lock.
    const value = options.value === undefined || options.value === "" ? holderName() : options.value;
    for (let pause = CAMPAIGN_PAUSE; ; ) {
      const term = new Hold(this.#profile, { kind: "term", name, ttlMs, value });
      try {
        return await term.run(work, signal);
      } catch (error) {
        if (signal?.aborted || !term.transient) throw error;
        this.#warn(`campaigning again: ${describe(error)}`);
        const backsOff = error instanceof RequestError && error.code === "wrong_cluster";
        pause = backsOff ? Math.min(2 * pause, MAX_CAMPAIGN_PAUSE) : CAMPAIGN_PAUSE;
      }
      await sleep(pause * (1 + 0.25 * Math.random()), signal);
    }
  }

  #warn(message: string): void {
    if (performance.now() < this.#warnedAt + WARNING_INTERVAL) return;
    this.#warnedAt = performance.now();
    warn(message);
  }
}
