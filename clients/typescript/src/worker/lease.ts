import { Deadline, type Loss } from "../deadline.js";
import { describe, lockLost, RequestError, UnavailableError, type LatchkeyError } from "../errors.js";
import type { Call } from "./call.js";
import { isGone } from "./responses.js";
import { Alarm, earlier, now, sleepUntil, type Limit } from "./time.js";
import type { Transport } from "./transport.js";
import type { Origin } from "./trust.js";

/** The share of a TTL that the client relies on. The rest covers clock drift. */
const SAFE_SHARE = 0.95;
/** After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through. */
const RENEWALS_PER_TTL = 4;
/** Renewals also find force-releases and frozen nodes, so a long TTL must not make them rare. */
const MAX_RENEWAL_INTERVAL = 4000;
const DENIAL_PAUSE = 500;

export interface Session extends Origin {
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
    clusterId: undefined,
    body: () => ({ ttl_ms: ttlMs, lock_key: name }),
    accepts: ({ session_id: id, ttl_ms: ttl }) => typeof id === "string" && /^[0-9a-f]+$/.test(id) && Number(ttl) > 0,
    initial: true,
  };
  let response = await transport.call(call, limit);
  if (now() > response.sent + Number(response.body.ttl_ms) / 2) {
    response = await transport.call(call, limit); // an outage has used up most of the first lease
  }
  const { body, ...origin } = response;
  return { ...origin, id: String(body.session_id), ttl: Number(body.ttl_ms) };
}

/** Renews a session, and reports its loss before the server can let it expire. */
export class Lease {
  /** The application's thread can record an expiry here too. */
  readonly deadline = new Deadline();
  /** Invariant: once it is set, it stays, and nothing is renewed. */
  #loss: { reason: Loss; why: string | undefined } | undefined;
  /** Set it at the grant. Renewals then also check the entry. */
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
    private readonly onLoss: () => void,
  ) {
    this.#renewed = session.sent;
    this.deadline.extend(this.end);
    this.#alarm = new Alarm(
      () => this.end,
      () => this.check(),
    );
    this.#keepRenewing().catch(() => undefined); // it ends when #renewals aborts
  }

  /** The earliest time at which the lease can expire. */
  get end(): number {
    return Math.floor(this.#renewed + this.session.ttl * SAFE_SHARE);
  }

  /** Reads the clock, because after a pause other code can run before the alarm. */
  check(): void {
    const reason = this.#stopped ? undefined : this.deadline.check(now());
    if (!reason) return;
    const explain = () => this.#alarm.explainPause(this.#renewed) ?? this.transport.cluster.explainFailure(this.#renewed);
    this.#loss = { reason, why: reason === "expired" ? explain() : undefined };
    this.stop();
    this.onLoss();
  }

  /** Returns the error for a loss, which depends on whether the function has started. */
  failure(started: boolean): LatchkeyError | undefined {
    if (!this.#loss) return undefined;
    const { reason, why } = this.#loss;
    if (started) return lockLost(this.label, reason, why);
    const failed = `cannot keep waiting for ${this.label}`;
    if (reason === "expired") return new UnavailableError(`${failed}: its lease was not renewed in time; ${why ?? ""}`);
    if (this.entry) return new RequestError(`${failed}: it was force-released, or its lease was revoked`, "entry_lost");
    return new RequestError(`${failed}: its lease was revoked`, "session_not_found");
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
      if (isGone(error) && now() < this.end) throw lockLost(this.label, "taken");
      throw lockLost(this.label, "unconfirmed", describe(error));
    }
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
        this.deadline.extend(this.end);
        due = this.#nextRenewal();
      } catch (error) {
        this.check(); // after a pause, the news of an expiry can overtake the alarm
        if (isGone(error)) this.deadline.lose("taken");
        this.check();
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
      clusterId: session.clusterId,
      body: () => entry ?? { session_id: session.id },
      accepts: (body) => body.session_id === session.id && Number(entry ? body.lease_time_ms : body.ttl_ms) > 0,
      leaseEnd: this.end,
    };
    const { sent } = await transport.call(call, limit, entry ? transport.gates.holders : transport.gates.waiters);
    return sent;
  }
}
