/** The base class of this package's errors. Invalid arguments cause a TypeError or RangeError instead. */
export class LatchkeyError extends Error {
  override name = "LatchkeyError";
}

/** The lock was still busy after `waitMs`. The function has not run. */
export class NotAcquiredError extends LatchkeyError {
  override name = "NotAcquiredError";

  /**
   * @param holders The client IDs of the oldest holders, at most ten.
   * @param holderCount The number of all holders.
   */
  constructor(
    message: string,
    readonly holders: readonly string[],
    readonly holderCount: number = holders.length,
  ) {
    super(message);
  }
}

/**
 * - `expired`: the lease was not renewed in time.
 * - `taken`: someone has force-released the lock or revoked its lease.
 * - `unconfirmed`: the function ended within the lease, but no node could rule out a force-release.
 */
export type LossReason = "expired" | "taken" | "unconfirmed";

/** The function has started, and may have run without the lock. `cause` is its error, if it threw another. */
export class LockLostError extends LatchkeyError {
  override name = "LockLostError";

  constructor(
    message: string,
    readonly reason: LossReason,
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }
}

/** No node responded in time, or a waiter could not renew its lease. The function has not run. */
export class UnavailableError extends LatchkeyError {
  override name = "UnavailableError";
}

/** The server rejected a request, or the endpoints belong to different clusters (code `wrong_cluster`). The function has not run. */
export class RequestError extends LatchkeyError {
  override name = "RequestError";

  /** @param code The server's `error_code`, if it sent one. */
  constructor(
    message: string,
    readonly code?: string,
  ) {
    super(message);
  }
}

/** The login failed (code `unauthenticated`), or the user lacks permission (code `permission_denied`). */
export class PermissionDeniedError extends RequestError {
  override name = "PermissionDeniedError";
}

/** The function has started, and has thrown an inner call's error that means "the function has not run". */
export class NestedCallError extends LatchkeyError {
  override name = "NestedCallError";
  /** The inner call's error. */
  declare readonly cause: NotAcquiredError | UnavailableError | RequestError;

  constructor(message: string, cause: NestedCallError["cause"]) {
    super(message, { cause });
  }
}

/** `checkFence` rejected `token`, because `resource` has seen the higher token `newest`. */
export class StaleTokenError extends LatchkeyError {
  override name = "StaleTokenError";

  constructor(
    readonly resource: string,
    readonly token: bigint,
    readonly newest: bigint,
  ) {
    super(`stale fencing token: resource ${JSON.stringify(resource)} has seen token ${newest}, got ${token}`);
  }
}

export function meansNotRun(error: unknown): error is NestedCallError["cause"] {
  return error instanceof NotAcquiredError || error instanceof UnavailableError || error instanceof RequestError;
}

/** Returns the error of a loss. `label` names the lock or election. */
export function lockLost(label: string, reason: LossReason, why?: string): LockLostError {
  const message = {
    expired: `lost ${label}: its lease was not renewed in time`,
    taken: `lost ${label}: it was force-released, or its lease was revoked`,
    unconfirmed: `cannot confirm that ${label} was held to the end`,
  }[reason];
  return new LockLostError(why === undefined ? message : `${message}; ${why}`, reason);
}

/** Returns an error's message. Node reports the failures of a host's addresses in an AggregateError without one. */
export function describe(error: unknown): string {
  if (error instanceof AggregateError) return error.errors.map(describe).join(", ");
  return error instanceof Error ? error.message.trim() : String(error);
}

export function warn(message: string): void {
  process.emitWarning(message, "LatchkeyWarning");
}
