import type { Call } from "./call.js";
import { describe, LockLostError, RequestError, UnavailableError, type LatchkeyError } from "./errors.js";
import { isGone } from "./responses.js";
import { Alarm, earlier, now, sleepUntil, type Limit } from "./time.js";
import type { Transport } from "./transport.js";

/** The share of a TTL that the client relies on. The rest covers clock drift. */
const SAFE_SHARE = 0.95;
/** After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through. */
const RENEWALS_PER_TTL = 4;
/** Renewals also find force-releases and frozen nodes, so a long TTL must not make them rare. */
const MAX_RENEWAL_INTERVAL = 4000;
const DENIAL_PAUSE = 500;

export interface Session {
  /** In hexadecimal. */
  id: string;
  ttl: number;
  /** When the request that opened it was sent. */
  sent: number;
}

/** Identifies a held queue entry in a renewal. */
export interface Entry {
  lock_key: string;
  client_id?: string;
  fencing_token: string;
}

/** Opens a session on the shard of a name. A repeated attempt opens another, which expires unused. */
export async function openSession(transport: Transport, name: string, ttlMs: number, limit: Limit): Promise<Session> {
  const call: Call = {
    path: "/api/v1/sessions",
    body: () => ({ ttl_ms: ttlMs, lock_key: name }),
    accepts: ({ session_id: id, ttl_ms: ttl }) => typeof id === "string" && /^[0-9a-f]+$/.test(id) && Number(ttl) > 0,
    initial: true,
  };
  let { body, sent } = await transport.call(call, limit);
  if (now() > sent + Number(body.ttl_ms) / 2) {
    ({ body, sent } = await transport.call(call, limit)); // an outage has used up most of the first lease
  }
  return { id: String(body.session_id), ttl: Number(body.ttl_ms), sent };
}

/** Renews a session, and reports its loss before the server can let it expire. */
export class Lease {
  /** Invariant: once it is set, it stays, and nothing is renewed. */
  loss: LatchkeyError | undefined;
  /** Set it when the holder starts its work. Renewals then also check the entry. */
  entry: Entry | undefined;
  /** When the last successful renewal was sent. */
  #renewed: number;
  #stopped = false;
  readonly #renewals = new AbortController();
  readonly #alarm: Alarm;

  /** @param label Names the lock or election in errors. */
  constructor(
    private readonly transport: Transport,
    private readonly session: Session,
    private readonly label: string,
    private readonly onLoss: (error: LatchkeyError) => void,
  ) {
    this.#renewed = session.sent;
    this.#alarm = new Alarm(
      () => this.end,
      () => this.check(),
    );
    this.#keepRenewing().catch(() => undefined); // it ends when #renewals aborts
  }

  /** The earliest time at which the lease can expire. */
  get end(): number {
    return this.#renewed + this.session.ttl * SAFE_SHARE;
  }

  /** Reads the clock, because after a pause other code can run before the alarm. */
  check(): void {
    if (this.#stopped || now() < this.end) return;
    const why = this.#alarm.explainPause(this.#renewed) ?? this.transport.cluster.explainFailure(this.#renewed);
    const problem = `its lease was not renewed in time; ${why}`;
    if (this.entry) this.#lose(new LockLostError(`lost ${this.label}: ${problem}`, "expired"));
    else this.#lose(new UnavailableError(`cannot keep waiting for ${this.label}: ${problem}`));
  }

  /** Ends the renewals and the reports of a loss. */
  stop(): void {
    this.#stopped = true;
    this.#alarm.cancel();
    this.#renewals.abort(null);
  }

  /** Keeps the lease until a time, unless it is lost. */
  async keepUntil(time: number): Promise<void> {
    await sleepUntil(time, this.#renewals.signal).catch(() => undefined);
  }

  /** Throws LockLostError unless the server confirms the entry. It may have been removed since the last renewal. */
  async confirm(): Promise<void> {
    const deadline = Math.min(this.end, now() + this.transport.timeout);
    try {
      await this.#renew(this.transport.limit("reach a node", undefined, deadline));
    } catch (error) {
      if (isGone(error) && now() < this.end) throw this.#taken();
      throw new LockLostError(`cannot confirm that ${this.label} was held to the end: ${describe(error)}`, "unconfirmed");
    }
  }

  #lose(error: LatchkeyError): void {
    if (this.#stopped) return;
    this.loss = error;
    this.stop();
    this.onLoss(error);
  }

  #taken(): LatchkeyError {
    if (this.entry) return new LockLostError(`lost ${this.label}: it was force-released, or its lease was revoked`, "taken");
    return new RequestError(`cannot keep waiting for ${this.label}: its lease was revoked`, "session_not_found");
  }

  #nextRenewal(): number {
    return Math.min(this.#renewed + earlier(this.session.ttl / RENEWALS_PER_TTL), now() + earlier(MAX_RENEWAL_INTERVAL));
  }

  async #keepRenewing(): Promise<never> {
    const { signal } = this.#renewals;
    for (let due = this.#nextRenewal(); ; ) {
      await sleepUntil(due, signal);
      try {
        const sent = await this.#renew(this.transport.limit("renew", signal, Infinity));
        this.check(); // a late response must not revive the lease
        if (!this.#stopped) this.#renewed = sent;
        due = this.#nextRenewal();
      } catch (error) {
        this.check(); // after a pause, the news of an expiry can overtake the alarm
        if (isGone(error)) this.#lose(this.#taken());
        signal.throwIfAborted();
        // The lease still runs, and a permission may return.
        this.transport.cluster.recordFailure(describe(error));
        due = now() + earlier(DENIAL_PAUSE);
      }
    }
  }

  /** Returns when the successful attempt was sent. */
  async #renew(limit: Limit): Promise<number> {
    const { entry, session, transport } = this;
    const call: Call = {
      path: entry ? "/api/v1/locks/renew" : "/api/v1/sessions/renew",
      body: () => entry ?? { session_id: session.id },
      accepts: (body) => body.session_id === session.id && Number(entry ? body.lease_time_ms : body.ttl_ms) > 0,
      leaseEnd: this.end,
    };
    const { sent } = await transport.call(call, limit, entry ? transport.gates.holders : transport.gates.waiters);
    return sent;
  }
}
