import { Cluster } from "./cluster.js";
import { electionClaim } from "./election.js";
import { describe, UnavailableError, warn } from "./errors.js";
import { Hold } from "./hold.js";
import { lockClaim } from "./lock.js";
import { Login } from "./login.js";
import { checkClient, checkLead, checkLock, parseEndpoints } from "./options.js";
import { Releases } from "./releases.js";
import { isGone, needsLogin } from "./responses.js";
import { later, now, sleepUntil } from "./time.js";
import { Transport } from "./transport.js";
import type { ClientOptions, LeadOptions, LockOptions, Work } from "./types.js";

const CAMPAIGN_PAUSE = 250;
/** The least time between two warnings about failed campaigns. */
const WARNING_INTERVAL = 10_000;

/** A client of one Latchkey cluster. Share it within a process. It connects on demand, and needs no closing. */
export class Client {
  readonly #transport: Transport;
  readonly #releases: Releases;
  readonly #passwordCanChange: boolean;
  #warnedAt = -Infinity;

  constructor(options: ClientOptions = {}) {
    checkClient(options);
    const { user, password = "", credentials, requestTimeoutMs = 10_000 } = options;
    const source = user === undefined ? credentials : () => ({ user, password });
    this.#transport = new Transport(new Cluster(parseEndpoints(options), source && new Login(source)), requestTimeoutMs);
    this.#releases = new Releases(this.#transport);
    this.#passwordCanChange = credentials !== undefined;
  }

  /**
   * Waits for a lock, calls `work`, and releases the lock when that has ended.
   * Returns the result of `work`, or rejects with LockLostError if the lock may have been lost meanwhile.
   * Locks are not reentrant.
   */
  async withLock<T>(name: string, options: LockOptions, work: Work<T>): Promise<T> {
    checkLock(name, options, work);
    return new Hold(this.#transport, this.#releases, lockClaim(name, options)).run(work, options.signal);
  }

  /**
   * Waits to win an election, and calls `work`. If the leadership may be lost, it aborts the grant's signal,
   * waits for `work` to end, and campaigns again. If `work` ends during its term, it resigns and returns the result.
   */
  async lead<T>(name: string, options: LeadOptions, work: Work<T>): Promise<T> {
    checkLead(name, options, work);
    const { signal } = options;
    const claim = electionClaim(name, options);
    for (;;) {
      const term = new Hold(this.#transport, this.#releases, claim);
      try {
        return await term.run(work, signal);
      } catch (error) {
        if (signal?.aborted || !(term.started ? term.lost : this.#isTransient(error))) throw error;
        if (now() >= this.#warnedAt + WARNING_INTERVAL) {
          this.#warnedAt = now();
          warn(`campaigning again: ${describe(error)}`);
        }
      }
      await sleepUntil(now() + later(CAMPAIGN_PAUSE), signal);
    }
  }

  #isTransient(error: unknown): boolean {
    if (needsLogin(error)) return this.#passwordCanChange && this.#transport.cluster.login?.hasWorked === true;
    return error instanceof UnavailableError || isGone(error);
  }
}
