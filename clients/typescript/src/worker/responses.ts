// Tells Latchkey's responses from those of a proxy or another service, and final errors from transient ones.

import { PermissionDeniedError, RequestError } from "../errors.js";
import { asInt64, asObject, type Json } from "../json.js";
import type { Reply } from "./endpoint.js";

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
  const message = body.error ?? body.message;
  if (status < 400 || typeof message !== "string" || !isOwnError(message, body.error_code)) {
    // The text stays out of the error, because a foreign service may echo a password.
    throw new Transient(`not a Latchkey response (HTTP status ${status})`, retryAfterMs);
  }
  if (TRANSIENT_STATUSES.includes(status) || message.includes("not supported for learner")) {
    throw new Transient(message, retryAfterMs);
  }
  if (status === 401 || LOGIN_ERRORS.includes(message) || message.startsWith("etcdserver: authentication failed")) {
    throw new PermissionDeniedError(message, "unauthenticated");
  }
  const code = typeof body.error_code === "string" ? body.error_code : undefined;
  if (code === "permission_denied" || message === "etcdserver: permission denied") {
    throw new PermissionDeniedError(message, "permission_denied");
  }
  throw new RequestError(message, code);
}

function isOwnError(message: string, code: unknown): boolean {
  return /^(latchkey|etcdserver): /.test(message) || code === "certificate_user" || code === "host_not_allowed";
}

function parse(text: string): Json {
  try {
    return asObject(JSON.parse(text, keepTokenDigits));
  } catch {
    return {};
  }
}

/** Revives a fencing token as its source text, because a number would round a token above 2^53. */
function keepTokenDigits(key: string, value: unknown, context?: { source?: string }): unknown {
  return key === "fencing_token" && typeof value === "number" ? context?.source : value;
}

export function needsLogin(error: unknown): error is PermissionDeniedError {
  return error instanceof RequestError && error.code === "unauthenticated";
}

/** Reports whether the session or its queue entry no longer exists. */
export function isGone(error: unknown): error is RequestError {
  return error instanceof RequestError && ["not_holder", "entry_lost", "session_not_found"].includes(error.code ?? "");
}

/** Reports whether the endpoints belong to different clusters. */
export function isWrongCluster(error: unknown): boolean {
  return error instanceof RequestError && error.code === "wrong_cluster";
}

/** Recognizes a success of etcd's gateway. */
export function hasHeader(body: Json): boolean {
  return asInt64(asObject(body.header).revision) > 0n && "cluster_id" in asObject(body.header);
}
