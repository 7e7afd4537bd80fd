// Renews the leases that are due at about the same time in one request.

import { asObject, asObjects, type Json } from "../json.js";
import { Aborter } from "./aborter.js";
import type { Call } from "./call.js";
import type { Entry } from "./claim.js";
import type { Response } from "./cluster.js";
import { errorOf, needsLogin, Transient } from "./responses.js";
import type { Session } from "./sessions.js";
import { Alarm, now } from "./time.js";
import type { Transport } from "./transport.js";

/** The server's limits for one request. */
const MAX_ITEMS = 256;
const MAX_BYTES = 500 << 10;
/** JSON takes at most six bytes for a UTF-16 code unit, and this many for the rest of an item. */
const ITEM_OVERHEAD = 80;
/** Overdue leases wait this long for others. */
const GATHERING = 5;

/** What a renewal needs from a lease. */
export interface Renewable {
  readonly session: Session;
  /** If it is set, the renewal also checks this entry. */
  readonly entry: Entry | undefined;
  /** The earliest time at which the lease can expire. */
  readonly end: number;
  /** Takes the time at which the successful attempt was sent. */
  onRenewed(sent: number): void;
  /** Takes an error that no retry of the request can cure. */
  onRejected(error: unknown): void;
}

/** The leases that are renewed at one time. */
class Round extends Set<Renewable> {
  constructor(readonly at: number) {
    super();
  }
}

/** Schedules a client's renewals. Each lease gets one result for each call of `schedule`, unless it is canceled. */
export class Renewals {
  /** They are few, because a lease starts a round only if there is none in its time window. */
  readonly #rounds = new Set<Round>();
  readonly #places = new Map<Renewable, Round | Batch>();

  constructor(private readonly transport: Transport) {}

  /** Renews a lease between two times, in place of its earlier schedule. A renewal in flight continues instead. */
  schedule(lease: Renewable, earliest: number, latest: number): void {
    const place = this.#places.get(lease);
    if (place instanceof Batch && place.has(lease)) return;
    place?.delete(lease);
    this.#places.set(lease, this.#roundBetween(earliest, latest).add(lease));
  }

  cancel(lease: Renewable): void {
    this.#places.get(lease)?.delete(lease);
    this.#places.delete(lease);
  }

  #roundBetween(earliest: number, latest: number): Round {
    const soon = now() + GATHERING;
    for (const round of this.#rounds) {
      if (round.at >= earliest && round.at <= Math.max(latest, soon)) return round;
    }
    const round = new Round(Math.max(soon, earliest + Math.random() * (latest - earliest)));
    this.#rounds.add(round);
    Alarm.at(round.at, () => this.#start(round));
    return round;
  }

  #start(round: Round): void {
    this.#rounds.delete(round);
    for (const [clusterId, leases] of Map.groupBy(round, ({ session }) => session.clusterId)) {
      for (const part of withinLimits(leases)) {
        const batch = new Batch(this.transport, clusterId, part);
        for (const lease of part) this.#places.set(lease, batch);
        void batch.run();
      }
    }
  }
}

/** Splits leases into the lists of single requests. */
function* withinLimits(leases: Renewable[]): Generator<Renewable[]> {
  let part: Renewable[] = [];
  let bytes = 0;
  for (const lease of leases) {
    const size = ITEM_OVERHEAD + 6 * ((lease.entry?.lock_key.length ?? 0) + (lease.entry?.client_id?.length ?? 0));
    if (part.length === MAX_ITEMS || bytes + size > MAX_BYTES) {
      yield part;
      part = [];
      bytes = 0;
    }
    part.push(lease);
    bytes += size;
  }
  yield part;
}

/** An element of a request, which is also the body of the single call. */
type Item = Entry | { session_id: string };

/** One call that renews some leases. Each retry has only the leases that still lack a result. */
class Batch {
  readonly #unfinished = new Map<Renewable, Item>();
  /** The leases that each attempt has sent, by its body. */
  readonly #sent = new WeakMap<object, [Renewable, Item][]>();
  readonly #stop = new Aborter();

  constructor(
    private readonly transport: Transport,
    private readonly clusterId: string | undefined,
    leases: Renewable[],
  ) {
    for (const lease of leases) this.#unfinished.set(lease, lease.entry ?? { session_id: lease.session.id });
  }

  has(lease: Renewable): boolean {
    return this.#unfinished.has(lease);
  }

  delete(lease: Renewable): void {
    if (this.#unfinished.delete(lease) && this.#unfinished.size === 0) this.#stop.abort();
  }

  async run(): Promise<void> {
    const { transport } = this;
    const items = [...this.#unfinished];
    const [first] = items;
    const call = first && items.length === 1 ? singleRenewal(...first) : this.#batchCall();
    const gate = items.some(([lease]) => lease.entry) ? transport.gates.holders : transport.gates.waiters;
    try {
      const { sent } = await transport.call(call, transport.limit("renew", this.#stop, Infinity), gate);
      for (const lease of this.#unfinished.keys()) this.#succeed(lease, sent);
    } catch (error) {
      for (const lease of this.#unfinished.keys()) this.#fail(lease, error);
    }
  }

  #batchCall(): Call {
    return {
      path: "/api/v1/sessions/renewals",
      clusterId: this.clusterId,
      body: () => {
        const body = { renewals: [...this.#unfinished.values()] };
        this.#sent.set(body, [...this.#unfinished]);
        return body;
      },
      accepts: ({ results }) => Array.isArray(results),
      inspect: (response, body) => this.#settle(response, this.#sent.get(body) ?? []),
      leaseEnd: () => Math.min(...this.#unfinished.keys().map(({ end }) => end)),
    };
  }

  /** Passes on the final results. If others remain, it throws, so that the call logs in or retries as a single renewal would. */
  #settle({ body, sent, endpoint }: Response, items: [Renewable, Item][]): void {
    const results = asObjects(body.results);
    if (results.length !== items.length) throw new Transient("not a Latchkey response (wrong number of results)");
    let unfinished: Error | undefined;
    for (const [index, [lease, item]] of items.entries()) {
      const { status, body: result } = asObject(results[index]);
      if (!this.has(lease)) continue;
      if (status === 200 && confirms(asObject(result), lease, item)) {
        endpoint.provenAt = Math.max(endpoint.provenAt, sent); // an unavailable shard is no reason to leave the node
        this.#succeed(lease, sent);
        continue;
      }
      const error = errorOf(Number(status), asObject(result), 0);
      if (needsLogin(error)) unfinished = error;
      else if (error instanceof Transient) unfinished ??= error;
      else this.#fail(lease, error);
    }
    if (unfinished && this.#unfinished.size > 0) throw unfinished;
  }

  #succeed(lease: Renewable, sent: number): void {
    this.#unfinished.delete(lease);
    lease.onRenewed(sent);
  }

  #fail(lease: Renewable, error: unknown): void {
    this.#unfinished.delete(lease);
    lease.onRejected(error);
  }
}

/** Returns the call that renews one lease. If the item is a queue entry, the call also checks that. */
export function singleRenewal(lease: Renewable, item: Item): Call {
  return {
    path: "session_id" in item ? "/api/v1/sessions/renew" : "/api/v1/locks/renew",
    clusterId: lease.session.clusterId,
    body: () => item,
    accepts: (body) => confirms(body, lease, item),
    leaseEnd: () => lease.end,
  };
}

function confirms(body: Json, { session }: Renewable, item: Item): boolean {
  return body.session_id === session.id && Number("session_id" in item ? body.ttl_ms : body.lease_time_ms) > 0;
}
