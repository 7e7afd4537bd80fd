// Tells Latchkey's responses from those of a proxy or another service, and final errors from transient ones.

import { PermissionDeniedError, RequestError } from "../errors.js";
import { asObject, type Json } from "../json.js";
import type { Reply } from "./http.js";

/** etcd's gateway sends these with status 400, and the lock API with 401. */
const LOGIN_ERRORS = ["etcdserver: user name is empty", "etcdserver: revision of auth store is old"];
/** Status 421 rejects a host name or a cluster ID, which another endpoint need not share. */
const TRANSIENT_STATUSES = [421, 429, 500, 502, 503, 504];

/** A failed attempt that a retry may cure. */
export class Transient extends Error {
  constructor(
    message: string,
    readonly retryAfterMs = 0,
  ) {
    super(message);
  }
}

/** Returns the body of a response that `accepts` recognizes. Otherwise throws RequestError or Transient. */
export function decode({ status, text, retryAfterMs }: Reply, accepts: (body: Json) => boolean): Json {
  const body = parse(text);
  if ((status === 200 || status === 409) && accepts(body)) return body;
  throw errorOf(status, body, retryAfterMs);
}

/** Returns the error for a response that is not the expected one. */
export function errorOf(status: number, body: Json, retryAfterMs: number): RequestError | Transient {
  const message = body.error ?? body.message;
  if (status < 400 || typeof message !== "string" || !isOwnError(message, body.error_code)) {
    // The text stays out of the error, because a foreign service may echo a password.
    return new Transient(`not a Latchkey response (HTTP status ${status})`, retryAfterMs);
  }
  if (TRANSIENT_STATUSES.includes(status) || message.includes("not supported for learner")) {
    return new Transient(message, retryAfterMs);
  }
  if (status === 401 || LOGIN_ERRORS.includes(message) || message.startsWith("etcdserver: authentication failed")) {
    return new PermissionDeniedError(message, "unauthenticated");
  }
  const code = typeof body.error_code === "string" ? body.error_code : undefined;
  if (code === "permission_denied" || message === "etcdserver: permission denied") {
    return new PermissionDeniedError(message, "permission_denied");
  }
  return new RequestError(message, code);
}

function isOwnError(message: string, code: unknown): boolean {
  return /^(latchkey|etcdserver): /.test(message) || code === "certificate_user" || code === "host_not_allowed";
}

function parse(text: string): Json {
  try {
    const body = asObject(JSON.parse(text));
    if (typeof body.fencing_token !== "number") return body;
    if (!Number.isSafeInteger(body.fencing_token)) return asObject(JSON.parse(text, keepTokenDigits)); // a reviver is slow
    body.fencing_token = String(body.fencing_token);
    return body;
  } catch {
    return {};
  }
}

/** Revives a fencing token as its source text, because a number would round a token above 2^53. */
function keepTokenDigits(key: string, value: unknown, context?: { source?: string }): unknown {
  return key === "fencing_token" && typeof value === "number" ? context?.source : value;
}

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof RequestError && error.code === code;
}

export function needsLogin(error: unknown): error is PermissionDeniedError {
  return hasCode(error, "unauthenticated");
}

/** Reports whether the session or its queue entry no longer exists. */
export function isGone(error: unknown): error is RequestError {
  return error instanceof RequestError && ["not_holder", "entry_lost", "session_not_found"].includes(error.code ?? "");
}
