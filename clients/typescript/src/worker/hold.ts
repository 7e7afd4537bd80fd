import { LatchkeyError, LockLostError, NotAcquiredError, PermissionDeniedError, UnavailableError } from "../errors.js";
import { toFailure, type Outcome } from "../messages.js";
import type { Acquired, Claim } from "./claim.js";
import { Lease, openSession, type Session } from "./lease.js";
import { post } from "./parent.js";
import type { Releases } from "./releases.js";
import { clock, now } from "./time.js";
import type { Transport } from "./transport.js";

/** An acquire without a response for this long, plus twice the latency, is probably waiting for its lock. */
const PROMPT_GRANT = 25;

/** The worker's side of one hold: the wait for a claim, the renewals during the application's work, and the release. */
export class Hold {
  /** Whether the application has called the function. It is known after `finish`. */
  #started = false;
  /** Ends the wait. */
  readonly #stop = new AbortController();
  readonly #finished = Promise.withResolvers<Outcome>();

  constructor(
    private readonly id: number,
    private readonly transport: Transport,
    private readonly releases: Releases,
    private readonly claim: Claim,
  ) {}

  /** Returns after the release. It throws if the claim was not acquired, was lost, or cannot be confirmed. */
  async run(): Promise<void> {
    const leaveGate = await this.#admit();
    try {
      const { transport, claim } = this;
      const session = await openSession(transport, claim.name, claim.ttlMs, this.#limit());
      await this.#runInSession(session, leaveGate);
    } finally {
      leaveGate();
    }
  }

  /** Ends the wait. After a grant it has no effect, because the function may be running. */
  abort(): void {
    this.#stop.abort();
  }

  /** Starts the release of a grant. */
  finish(outcome: Outcome): void {
    this.#finished.resolve(outcome);
  }

  #limit() {
    return this.transport.limit(`acquire ${this.claim.label}`, this.#stop.signal);
  }

  /** A burst waits here, where it needs no renewals. It may do so while its wait lasts and the cluster responds. */
  async #admit(): Promise<() => void> {
    const { transport, claim } = this;
    const limit = this.#limit();
    await this.releases.admit(claim, limit);
    const deadline = () => Math.max(limit.deadline(), Math.min(transport.cluster.respondedAt + transport.timeout, claim.deadline));
    const timeout = (pause: string | undefined) =>
      now() < transport.cluster.respondedAt + transport.timeout
        ? new UnavailableError(`cannot acquire ${claim.label} in time: too many earlier calls of this client are queued`)
        : limit.timeout(pause);
    return transport.gates.newCalls.enter({ signal: limit.signal, deadline, timeout });
  }

  async #runInSession(session: Session, leaveGate: () => void): Promise<void> {
    const { transport, claim } = this;
    const lease: Lease = new Lease(transport, session, claim.label, () => this.#reportLoss(lease));
    let asked = false;
    let failure: unknown;
    try {
      await transport.cluster.trust.require(session, this.#stop.signal);
      asked = true;
      const acquired = await this.#acquire(session, leaveGate);
      await this.#hold(lease, acquired);
    } catch (error) {
      failure = error;
      if (this.#started) throw error;
      lease.check();
      throw lease.failure(false) ?? error;
    } finally {
      lease.stop();
      leaveGate();
      const refused = failure instanceof NotAcquiredError || failure instanceof PermissionDeniedError;
      const lifts = claim.holdAtLeastMs > 0 && asked && !this.#started && !refused;
      // After an outage has failed the call, its caller does not wait for a second timeout.
      const outage = failure instanceof UnavailableError || (failure instanceof LockLostError && failure.reason !== "taken");
      const timeout = outage ? transport.cluster.patience : transport.timeout;
      await this.releases.release({ claim, session, lifts, expiry: lease.end + session.ttl }, timeout);
    }
  }

  async #acquire(session: Session, leaveGate: () => void): Promise<Acquired> {
    const { transport, claim } = this;
    const { signal } = this.#stop;
    const waiting = setTimeout(leaveGate, PROMPT_GRANT + 2 * transport.cluster.latency);
    const acquired = await claim.acquire(transport, session, signal).finally(() => {
      clearTimeout(waiting);
      leaveGate();
    });
    await transport.cluster.trust.require(session, signal); // a second cluster may have appeared during the wait
    return acquired;
  }

  #reportLoss(lease: Lease): void {
    if (lease.entry) post({ kind: "lost", hold: this.id, failure: toFailure(lease.failure(true)) });
    else this.#stop.abort(lease.failure(false));
  }

  async #hold(lease: Lease, { entry, hasMinimum }: Acquired): Promise<void> {
    lease.check();
    this.#stop.signal.throwIfAborted();
    lease.entry = entry;
    const grantedAt = now();
    post({ kind: "granted", hold: this.id, token: BigInt(entry.fencing_token), clock: clock.memory, deadline: lease.deadline.memory });

    const outcome = await this.#finished.promise;
    lease.check();
    this.#started = outcome !== "skipped";
    if (outcome === "skipped" || outcome === "lost") throw lease.failure(this.#started) ?? new LatchkeyError("the wait was canceled");
    if (this.claim.holdAtLeastMs > 0 && !hasMinimum) await lease.keepUntil(grantedAt + this.claim.holdAtLeastMs);
    lease.stop();
    if (outcome === "returned" && this.claim.confirms) await lease.confirm();
  }
}
