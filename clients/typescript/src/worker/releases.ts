import { setTimeout as sleep } from "node:timers/promises";

import { describe, UnavailableError } from "../errors.js";
import type { Call } from "./call.js";
import type { Claim } from "./claim.js";
import { warn } from "./parent.js";
import type { Session } from "./sessions.js";
import { earlier, limited, now, type Limit } from "./time.js";
import type { Transport } from "./transport.js";

const MAX_PENDING = 10_000;
const RETRY_PAUSE = 1000;

export interface Release {
  claim: Claim;
  session: Session;
  /** Whether to delete a minimum hold under which no work has run. */
  lifts: boolean;
  /** After this time the lease has probably expired, so that only a minimum hold is worth a retry. */
  expiry: number;
}

/** Closes sessions, which releases their locks and makes every delayed acquire fail. */
export class Releases {
  /** The releases that the background loop retries, in order. */
  readonly #pending = new Set<Release>();
  /** The minimum holds that are still to be lifted, with the calls that wait for each. */
  readonly #lifts = new Map<Release, Set<() => void>>();

  constructor(private readonly transport: Transport) {}

  /** Tries for `timeout` milliseconds, and then continues in the background. It never fails. */
  async release(release: Release, timeout: number): Promise<void> {
    if (release.lifts) this.#lifts.set(release, new Set());
    if (await this.#try(release, timeout)) return;
    if (this.#pending.size >= MAX_PENDING && !release.lifts) return;
    this.#pending.add(release);
    if (this.#pending.size === 1) void this.#retryPending();
  }

  /** Returns when a call can no longer take the minimum hold of this client's failed acquire for a rival's. */
  async admit(claim: Claim, limit: Limit): Promise<void> {
    if (claim.holdAtLeastMs > 0 && this.#lifts.size >= MAX_PENDING) {
      throw new UnavailableError(`cannot acquire ${claim.label}: ${MAX_PENDING} failed calls still have to lift their minimum hold`);
    }
    for (const [release, waiters] of this.#lifts) {
      if (release.claim.name !== claim.name || !this.#inUse(release)) continue;
      await limited<undefined>(limit, (resolve) => {
        const wake = () => resolve(undefined);
        waiters.add(wake);
        return () => waiters.delete(wake);
      });
    }
  }

  /** Reports whether new calls use a release's cluster. After a restore, only their survey can end that release. */
  #inUse({ session: { clusterId } }: Release): boolean {
    return clusterId === undefined || clusterId === this.transport.cluster.trust.trusted;
  }

  async #retryPending(): Promise<void> {
    let failed = true;
    for (const release of this.#pending) {
      if (failed) await sleep(earlier(RETRY_PAUSE));
      const replaced = this.transport.cluster.trust.isReplaced(release.session.clusterId);
      const wanted = (release.lifts && !replaced) || now() < release.expiry;
      if (!wanted) this.#settle(release);
      failed = wanted && !(await this.#try(release, 2 * this.transport.cluster.patience));
      this.#pending.delete(release);
      if (failed) this.#pending.add(release); // the loop visits it again after the others
    }
  }

  /** Returns false if a retry may succeed. */
  async #try(release: Release, timeout: number): Promise<boolean> {
    const { claim, session, lifts } = release;
    const limit = this.transport.limit(`release ${claim.label}`, undefined, now() + timeout);
    const call: Call = {
      path: "/api/v1/sessions/close",
      clusterId: session.clusterId,
      body: () => ({ session_id: session.id, lift: lifts ? [{ lock_key: claim.name }] : undefined }),
      accepts: (body) => body.closed === true,
    };
    try {
      await this.transport.call(call, limit, this.transport.gates.releases);
    } catch (error) {
      if (error instanceof UnavailableError) return false;
      warn(`cannot release ${claim.label}, so it stays busy until its ${lifts ? "minimum hold" : "lease"} ends: ${describe(error)}`);
    }
    this.#settle(release);
    return true;
  }

  #settle(release: Release): void {
    this.#lifts.get(release)?.forEach((wake) => wake());
    this.#lifts.delete(release);
  }
}
