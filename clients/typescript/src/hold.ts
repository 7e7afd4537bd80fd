import type { Acquired, Claim } from "./claim.js";
import { LatchkeyError, LockLostError, NotAcquiredError, PermissionDeniedError, UnavailableError } from "./errors.js";
import { Lease, openSession, type Session } from "./lease.js";
import type { Releases } from "./releases.js";
import { now, onAbort } from "./time.js";
import type { Transport } from "./transport.js";
import type { Work } from "./types.js";

/** An acquire without a response for this long, plus twice the latency, is probably waiting for its lock. */
const PROMPT_GRANT = 25;

/** One wait for a claim, the work under it, and its release. */
export class Hold {
  /** Whether the function has been called. */
  started = false;
  /** Whether the claim may have been lost before the function ended. */
  lost = false;
  /** Ends the wait, or tells the function to stop. */
  readonly #stop = new AbortController();

  constructor(
    private readonly transport: Transport,
    private readonly releases: Releases,
    private readonly claim: Claim,
  ) {}

  async run<T>(work: Work<T>, signal: AbortSignal | undefined): Promise<T> {
    signal?.throwIfAborted();
    const unlink = onAbort(signal, () => this.#stop.abort(signal?.reason));
    let leaveGate: (() => void) | undefined;
    try {
      leaveGate = await this.#admit();
      const { transport, claim } = this;
      const session = await openSession(transport, claim.name, claim.ttlMs, this.#limit());
      return await this.#runInSession(session, work, leaveGate);
    } finally {
      leaveGate?.();
      unlink();
    }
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

  async #runInSession<T>(session: Session, work: Work<T>, leaveGate: () => void): Promise<T> {
    const { transport, claim } = this;
    const lease = new Lease(transport, session, claim.label, (loss) => this.#stop.abort(loss));
    const waiting = setTimeout(leaveGate, PROMPT_GRANT + 2 * transport.cluster.latency);
    let failure: unknown;
    try {
      const acquired = await claim.acquire(transport, session.id, this.#stop.signal).finally(() => {
        clearTimeout(waiting);
        leaveGate();
      });
      return await this.#work(lease, acquired, work);
    } catch (error) {
      failure = error;
      if (!this.started) lease.check();
      throw this.started ? error : (lease.loss ?? error);
    } finally {
      lease.stop();
      const refused = failure instanceof NotAcquiredError || failure instanceof PermissionDeniedError;
      const lifts = claim.holdAtLeastMs > 0 && !this.started && !refused;
      // After an outage has failed the call, its caller does not wait for a second timeout.
      const outage = failure instanceof UnavailableError || (failure instanceof LockLostError && failure.reason !== "taken");
      const timeout = outage ? transport.cluster.patience : transport.timeout;
      await this.releases.release({ claim, sessionId: session.id, lifts, expiry: lease.end + session.ttl }, timeout);
    }
  }

  async #work<T>(lease: Lease, { entry, hasMinimum }: Acquired, work: Work<T>): Promise<T> {
    const signal = checking(this.#stop.signal, () => lease.check());
    signal.throwIfAborted();
    lease.entry = entry;
    this.started = true;
    const grantedAt = now();
    const [outcome] = await Promise.allSettled([(async () => work({ token: BigInt(entry.fencing_token), signal }))()]);
    lease.check();
    const { loss } = lease;
    this.#stop.abort(new LatchkeyError(`${this.claim.label} is being released, because its function has ended`));
    if (this.claim.holdAtLeastMs > 0 && !hasMinimum) await lease.keepUntil(grantedAt + this.claim.holdAtLeastMs);
    lease.stop();
    if (loss instanceof LockLostError) {
      this.lost = true;
      const threwAnother = outcome.status === "rejected" && outcome.reason !== loss;
      throw threwAnother ? new LockLostError(loss.message, loss.reason, { cause: outcome.reason }) : loss;
    }
    if (outcome.status === "rejected") throw outcome.reason;
    if (this.claim.confirms) await lease.confirm();
    return outcome.value;
  }
}

/** Makes a signal call `check` before it reports its state, so that it does not depend on a timer. */
function checking(signal: AbortSignal, check: () => void): AbortSignal {
  for (const property of ["aborted", "reason"]) {
    Object.defineProperty(signal, property, {
      get() {
        check();
        return Reflect.get(AbortSignal.prototype, property, signal) as unknown;
      },
    });
  }
  return Object.defineProperty(signal, "throwIfAborted", {
    value() {
      if (signal.aborted) throw signal.reason;
    },
  });
}
