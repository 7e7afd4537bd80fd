// Opens sessions, and keeps the idle ones. See docs/design/session-reuse.md.

import { asObject } from "../json.js";
import type { Call } from "./call.js";
import { now, type Limit } from "./time.js";
import type { Transport } from "./transport.js";
import type { Origin } from "./trust.js";

/** An idle session is reused until this share of its TTL has passed. The leader checkpoints a lease after half of it. */
const REUSE_SHARE = 0.4;
const MAX_IDLE = 16_384;
const MAX_GROUPS = 256;
/** The least time between two searches of a full pool for stale sessions. */
const SWEEP_INTERVAL = 1000;

/** The keys [start, end), with one character for each byte. An empty end is unbounded. */
export interface Span {
  start: string;
  end: string;
}

export interface Session extends Origin {
  /** In hexadecimal. */
  id: string;
  ttl: number;
  /** When the last request was sent for which the server has reported a renewal, or the one that opened the session. */
  renewed: number;
  /** The keys of its shard. Without a span, the session is not reusable. */
  span: Span | undefined;
}

/** Opens a session on the shard of a name. A repeated attempt opens another, which expires unused. */
export async function openSession(transport: Transport, name: string, ttlMs: number, limit: Limit): Promise<Session> {
  const call: Call = {
    path: "/api/v1/sessions",
    clusterId: undefined,
    body: () => ({ ttl_ms: ttlMs, lock_key: name }),
    accepts: ({ session_id: id, ttl_ms: ttl }) => typeof id === "string" && /^[0-9a-f]+$/.test(id) && Number(ttl) > 0,
    isInitial: () => true,
  };
  let response = await transport.call(call, limit);
  if (now() > response.sent + Number(response.body.ttl_ms) / 2) {
    response = await transport.call(call, limit); // an outage has used up most of the first lease
  }
  const { body, sent, clusterId, endpoint, latency } = response;
  return { id: String(body.session_id), ttl: Number(body.ttl_ms), renewed: sent, span: spanOf(body.span), clusterId, endpoint, latency };
}

function spanOf(value: unknown): Span | undefined {
  if (!value) return undefined;
  const decode = (key: unknown) => (typeof key === "string" ? Buffer.from(key, "base64").toString("latin1") : "");
  const { start, end } = asObject(value);
  return { start: decode(start), end: decode(end) };
}

/** The idle sessions with one span and requested TTL. */
interface Group extends Span {
  ttlMs: number;
  /** The most recently used comes last. */
  idle: { session: Session; turn: number }[];
}

/** A client's idle sessions. It has no timers and sends no requests, so the sessions that it drops expire. */
export class IdleSessions {
  #groups: Group[] = [];
  #size = 0;
  #turn = 0;
  #sweptAt = -Infinity;

  /** Removes and returns the most recently used session of a cluster that can serve a lock. */
  take(name: string, ttlMs: number, clusterId: string | undefined): Session | undefined {
    const key = Buffer.from(`${name}/`).toString("latin1");
    for (;;) {
      const newest = this.#newestGroup(key, ttlMs)?.idle.pop();
      if (!newest) return undefined;
      this.#size--;
      if (isFresh(newest.session) && newest.session.clusterId === clusterId) return newest.session;
    }
  }

  /** Takes a session that has no queue entry and no request in flight. */
  put(session: Session, ttlMs: number): void {
    const { span } = session;
    if (!span) return;
    if (this.#size >= MAX_IDLE || this.#groups.length >= MAX_GROUPS) this.#sweep();
    if (this.#size >= MAX_IDLE) return;
    let group = this.#groups.find((other) => other.ttlMs === ttlMs && other.start === span.start && other.end === span.end);
    if (!group) {
      if (this.#groups.length >= MAX_GROUPS) return;
      group = { ...span, ttlMs, idle: [] };
      this.#groups.push(group);
    }
    group.idle.push({ session, turn: ++this.#turn });
    this.#size++;
  }

  /** Spans can overlap after a reshard. */
  #newestGroup(key: string, ttlMs: number): Group | undefined {
    let newest: Group | undefined;
    const lastTurn = (group: Group | undefined) => group?.idle.at(-1)?.turn ?? 0;
    for (const group of this.#groups) {
      const serves = group.ttlMs === ttlMs && group.start <= key && (group.end === "" || key < group.end);
      if (serves && lastTurn(group) > lastTurn(newest)) newest = group;
    }
    return newest;
  }

  #sweep(): void {
    if (now() < this.#sweptAt + SWEEP_INTERVAL) return;
    this.#sweptAt = now();
    for (const group of this.#groups) group.idle = group.idle.filter(({ session }) => isFresh(session));
    this.#groups = this.#groups.filter(({ idle }) => idle.length > 0);
    this.#size = this.#groups.reduce((sum, { idle }) => sum + idle.length, 0);
  }
}

function isFresh({ renewed, ttl }: Session): boolean {
  return now() < renewed + REUSE_SHARE * ttl;
}
