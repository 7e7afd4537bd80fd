import { UnavailableError } from "../errors.js";
import type { Outcome } from "../messages.js";
import { Aborter } from "./aborter.js";
import type { Claim } from "./claim.js";
import type { Services } from "./services.js";
import { openSession } from "./sessions.js";
import { Tenure, type Caller } from "./tenure.js";
import { now, type Limit } from "./time.js";

/** The worker's side of one hold. It admits the call, finds it a session, and replaces that if it cannot serve the claim. */
export class Hold {
  /** Ends the wait. */
  readonly #stop = new Aborter();
  readonly #finished = Promise.withResolvers<Outcome>();

  constructor(
    private readonly id: number,
    private readonly services: Services,
    private readonly claim: Claim,
  ) {}

  /** Returns after the release. It throws if the claim was not acquired, was lost, or cannot be confirmed. */
  async run(): Promise<void> {
    const leaveGate = await this.#admit();
    try {
      await this.#runAdmitted({ id: this.id, signal: this.#stop, finished: this.#finished.promise, leaveGate });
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

  #limit(): Limit {
    return this.services.transport.limit(`acquire ${this.claim.label}`, this.#stop);
  }

  /** A burst waits here, where it needs no renewals. It may do so while its wait lasts and the cluster responds. */
  async #admit(): Promise<() => void> {
    const { claim } = this;
    const { transport, releases } = this.services;
    const limit = this.#limit();
    await releases.admit(claim, limit);
    const deadline = () => Math.max(limit.deadline(), Math.min(transport.cluster.respondedAt + transport.timeout, claim.deadline));
    const timeout = (pause: string | undefined) =>
      now() < transport.cluster.respondedAt + transport.timeout
        ? new UnavailableError(`cannot acquire ${claim.label} in time: too many earlier calls of this client are queued`)
        : limit.timeout(pause);
    return await transport.gates.newCalls.enter({ signal: limit.signal, deadline, timeout });
  }

  /** It takes at most three sessions: an idle one, a new one, and one without `sole_lock`. */
  async #runAdmitted(caller: Caller): Promise<void> {
    const { services, claim } = this;
    const { transport } = services;
    let opening = this.#limit();
    let reusable = claim.reusesSession;
    let idle = reusable ? services.idle.take(claim.name, claim.ttlMs, transport.cluster.trust.trusted) : undefined;
    for (;;) {
      const session = idle ?? (await openSession(transport, claim.name, claim.ttlMs, opening));
      const use = { session, sole: reusable && session.span !== undefined, opening: idle && opening };
      const restart = await new Tenure(services, claim, caller, use).run();
      if (!restart) return;
      idle = undefined;
      if (restart === "busy") reusable = false;
      // An outage must not fail the call later than it fails one that starts with a new session.
      if (restart !== "unanswered") opening = this.#limit();
    }
  }
}
