import { describe, LatchkeyError, lockLost, LockLostError, NotAcquiredError, PermissionDeniedError, UnavailableError } from "../errors.js";
import { toFailure, type Outcome } from "../messages.js";
import { Aborter } from "./aborter.js";
import type { Call } from "./call.js";
import type { Acquired, Claim, Wait } from "./claim.js";
import { Lease } from "./lease.js";
import { post, postGrant } from "./parent.js";
import { singleRenewal } from "./renewals.js";
import { hasCode, isGone } from "./responses.js";
import { DISTRUSTED, ReuseCheck } from "./reuse-check.js";
import type { Services } from "./services.js";
import type { Session } from "./sessions.js";
import { Alarm, now, type Limit } from "./time.js";

/** An acquire without a response for this long, plus twice the latency, is probably waiting for its lock. */
const PROMPT_GRANT = 25;

/** The application's call. */
export interface Caller {
  id: number;
  /** Ends the wait. */
  signal: Aborter;
  finished: Promise<Outcome>;
  /** Admits the next new call. */
  leaveGate: () => void;
}

export interface Use {
  session: Session;
  /** Whether the acquire sets `sole_lock`. Only then can the session become idle. */
  sole: boolean;
  /** It is set for a reused session: the limit within which the call would have had to open one. */
  opening: Limit | undefined;
}

/**
 * Why the call needs another session.
 * - `busy`: the session has a stray entry, or is on another shard.
 * - `ended`: the reused session has ended.
 * - `unanswered`: the reused session has ended before the cluster has responded to the call.
 */
export type Restart = "busy" | "ended" | "unanswered";

/** A call's use of one session: the wait for the claim, the renewals during the application's work, and the release. */
export class Tenure {
  readonly #lease: Lease;
  readonly #wait: Wait;
  readonly #reuseCheck: ReuseCheck | undefined;
  /** Whether an acquire may have been sent. */
  #asked = false;
  /** Whether the application has called the function. It is known after `finished`. */
  #started = false;
  /** Whether the session has no entry and no request that may still apply. */
  #clean = false;

  constructor(
    private readonly services: Services,
    private readonly claim: Claim,
    private readonly caller: Caller,
    { session, sole, opening }: Use,
  ) {
    const { transport } = services;
    const signal = new Aborter();
    this.#lease = new Lease(services, session, opening !== undefined, claim.label, () => this.#reportLoss());
    this.#reuseCheck = opening && new ReuseCheck(transport, claim, this.#lease, opening, (error) => signal.abort(error));
    this.#wait = { transport, session, signal, sole, isInitial: () => this.#awaitsReuseCheck, attempts: 0 };
  }

  /** Returns when the session is idle or closed. It throws if the claim was not acquired, was lost, or cannot be confirmed. */
  async run(): Promise<Restart | undefined> {
    const lease = this.#lease;
    let failure: unknown;
    try {
      await this.#hold(await this.#acquire());
      return undefined;
    } catch (error) {
      failure = error;
      if (this.#started) throw error;
      lease.check();
      this.#clean = error instanceof NotAcquiredError && this.#wait.attempts === 1 && !lease.lost;
      failure = lease.failure(false) ?? error;
      const restart = this.#restartAfter(error);
      if (restart) return restart;
      throw failure;
    } finally {
      lease.stop();
      if (this.#wait.sole && this.#clean) this.services.idle.put(lease.session, this.claim.ttlMs);
      else await this.#close(failure);
    }
  }

  /** Whether the session is reused, and the cluster has served no request of this call. */
  get #awaitsReuseCheck(): boolean {
    return this.#reuseCheck?.passed === false;
  }

  async #acquire(): Promise<Acquired> {
    const { caller } = this;
    const { transport, session, signal } = this.#wait;
    const abort = (reason: Error) => signal.abort(reason);
    let waiting: Alarm | undefined;
    caller.signal.addListener(abort);
    try {
      caller.signal.throwIfAborted();
      await transport.cluster.trust.require(session, signal);
      this.#asked = true;
      waiting = Alarm.after(PROMPT_GRANT + 2 * transport.cluster.latency, caller.leaveGate);
      const acquired = await this.claim.acquire(this.#wait);
      this.#reuseCheck?.onGrant();
      await transport.cluster.trust.require(session, signal); // a second cluster may have appeared during the wait
      return acquired;
    } finally {
      waiting?.cancel();
      this.#reuseCheck?.stop();
      caller.signal.removeListener(abort);
      caller.leaveGate();
    }
  }

  #restartAfter(error: unknown): Restart | undefined {
    const lease = this.#lease;
    if (lease.entry || this.caller.signal.aborted) return undefined;
    if (this.#wait.sole && hasCode(error, "session_busy")) return "busy";
    if (!this.#reuseCheck || lease.hasRenewed) return undefined;
    if (hasCode(error, "session_not_found")) return "ended";
    if (lease.lost || error === DISTRUSTED) return this.#awaitsReuseCheck ? "unanswered" : "ended";
    return undefined;
  }

  #reportLoss(): void {
    const lease = this.#lease;
    if (lease.entry) post({ kind: "lost", hold: this.caller.id, failure: toFailure(lease.failure(true)) });
    else this.#wait.signal.abort(lease.failure(false));
  }

  async #hold(acquired: Acquired): Promise<void> {
    const { claim, caller } = this;
    const lease = this.#lease;
    lease.check();
    this.#wait.signal.throwIfAborted();
    caller.signal.throwIfAborted();
    lease.grant(acquired.entry, acquired.renewed);
    const grantedAt = now();
    postGrant(caller.id, acquired.entry.fencing_token, lease.deadline);

    const outcome = await caller.finished;
    lease.check();
    this.#started = outcome !== "skipped";
    if (outcome === "skipped" || outcome === "lost") throw lease.failure(this.#started) ?? new LatchkeyError("the wait was canceled");
    if (claim.holdAtLeastMs > 0 && !acquired.hasMinimum) await lease.keepUntil(grantedAt + claim.holdAtLeastMs);
    lease.stop();
    if (outcome === "returned" && claim.confirms) await this.#confirm(acquired);
    else if (this.#wait.attempts === 1 && !lease.lost) await this.#releaseUnchecked(acquired);
  }

  /** Throws LockLostError unless the server confirms the entry. It may have been removed since the last renewal. */
  async #confirm(acquired: Acquired): Promise<void> {
    const { label } = this.claim;
    let held: boolean;
    try {
      held = await (this.#wait.sole ? this.#release(acquired, this.services.transport.timeout) : this.#renew(acquired));
    } catch (error) {
      if (isGone(error) && now() < this.#lease.end) throw lockLost(label, "taken");
      throw lockLost(label, "unconfirmed", describe(error));
    }
    if (held) return;
    throw now() < this.#lease.end ? lockLost(label, "taken") : lockLost(label, "unconfirmed", "its lease may have expired");
  }

  /** Only saves the session. If the release is not prompt, closing the session releases the lock. */
  async #releaseUnchecked(acquired: Acquired): Promise<void> {
    await this.#release(acquired, this.services.transport.cluster.patience).catch(() => undefined);
  }

  /** Releases the entry of a session with `sole_lock`, and reports whether it was still held. */
  async #release({ entry, requestId }: Acquired, timeout: number): Promise<boolean> {
    const { transport, session } = this.#wait;
    const { lock_key, client_id, fencing_token } = entry;
    let attempts = 0;
    const call: Call = {
      path: "/api/v1/locks/release",
      clusterId: session.clusterId,
      body: () => {
        attempts++;
        return { lock_key, client_id, fencing_token, request_id: requestId, session_id: session.id };
      },
      accepts: ({ released, held }) => released === true && typeof held === "boolean",
      leaseEnd: () => this.#lease.end,
    };
    const { body } = await transport.call(call, this.#finalLimit(timeout), transport.gates.releases);
    this.#clean = body.held === true && attempts === 1 && this.#wait.attempts === 1;
    return body.held === true;
  }

  /** Checks the entry of a session without `sole_lock`. It throws if the entry is gone. */
  async #renew({ entry }: Acquired): Promise<true> {
    const { transport } = this.#wait;
    await transport.call(singleRenewal(this.#lease, entry), this.#finalLimit(transport.timeout), transport.gates.holders);
    return true;
  }

  #finalLimit(timeout: number): Limit {
    return this.services.transport.limit("reach a node", undefined, Math.min(this.#lease.end, now() + timeout));
  }

  async #close(failure: unknown): Promise<void> {
    const { claim } = this;
    const { transport, releases } = this.services;
    const { session, end } = this.#lease;
    if (this.#wait.sole && hasCode(failure, "session_not_found")) return;
    const refused = failure instanceof NotAcquiredError || failure instanceof PermissionDeniedError;
    const lifts = claim.holdAtLeastMs > 0 && this.#asked && !this.#started && !refused;
    const release = { claim, session, lifts, expiry: end + session.ttl };

    const outage = failure instanceof UnavailableError || (failure instanceof LockLostError && failure.reason !== "taken");
    const { patience } = transport.cluster;
    if (!this.#awaitsReuseCheck) {
      // After an outage has failed the call, its caller does not wait for a second timeout.
      await releases.release(release, outage ? patience : transport.timeout);
    } else if (outage || failure instanceof PermissionDeniedError || failure === DISTRUSTED) {
      void releases.release(release, patience); // a call that had failed to open a session would have nothing to wait for
    } else {
      await releases.release(release, Math.min(2 * patience, transport.timeout));
    }
  }
}
