// What a call waits for and then holds.

import { RequestError } from "../errors.js";
import { asInt64, type Json } from "../json.js";
import type { Aborter } from "./aborter.js";
import type { Response } from "./cluster.js";
import type { Session } from "./sessions.js";
import { now } from "./time.js";
import type { Transport } from "./transport.js";

/** An acquire need not renew a session whose last renewal is younger than this share of the TTL. */
const SKIP_SHARE = 0.01;

/** A lock, or the leadership of an election. */
export interface Claim {
  name: string;
  /** Names the claim in errors. */
  label: string;
  ttlMs: number;
  /** When the wait ends, by the lease clock. */
  deadline: number;
  holdAtLeastMs: number;
  /** Whether a result needs the server's confirmation that the claim was still held. */
  confirms: boolean;
  /** Whether its session may serve other claims before and after it. */
  reusesSession: boolean;
  /** Returns when the session holds the claim. */
  acquire(wait: Wait): Promise<Acquired>;
}

/** The wait for a claim in one session. */
export interface Wait {
  readonly transport: Transport;
  readonly session: Session;
  readonly signal: Aborter;
  /** Whether the acquire sets `sole_lock`. */
  readonly sole: boolean;
  /** See `Call.isInitial`. */
  readonly isInitial: () => boolean;
  /** The acquire counts its attempts here, if `sole` is set. */
  attempts: number;
}

/** Identifies a held queue entry in a renewal or release. */
export interface Entry {
  lock_key: string;
  client_id?: string;
  fencing_token: string;
}

export interface Acquired {
  entry: Entry;
  requestId: string | undefined;
  /** When the acquire was sent, if it has renewed the session. */
  renewed: number | undefined;
  /** Whether the server enforces the minimum hold. */
  hasMinimum: boolean;
}

/** Returns the field `skip_renewal` for an attempt that starts now. */
export function skipsRenewal({ renewed, ttl }: Session): true | undefined {
  return now() < renewed + SKIP_SHARE * ttl || undefined;
}

/** Recognizes a grant to a session, or a refusal. */
export function isGrantOrRefusal(body: Json, session: Session): boolean {
  if (body.acquired === true) return body.session_id === session.id && asInt64(body.fencing_token) > 0n;
  return body.acquired === false && body.error_code === "not_acquired";
}

/** Returns when a granted acquire was sent, if it has renewed the session. */
export function renewalOf({ body, sent }: Response): number | undefined {
  return Number(body.lease_time_ms) > 0 ? sent : undefined;
}

/** Returns the error of a waiter whose entry or session is gone. */
export function removed(label: string, cause: RequestError): RequestError {
  return new RequestError(`cannot keep waiting for ${label}: ${cause.message}`, cause.code);
}
