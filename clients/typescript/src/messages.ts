// The messages between the application's thread and the worker thread.

import {
  describe,
  LatchkeyError,
  LockLostError,
  NotAcquiredError,
  PermissionDeniedError,
  RequestError,
  UnavailableError,
  type LossReason,
} from "./errors.js";
import type { Credentials, LockOptions } from "./types.js";

/** The validated options of a client. */
export interface Settings {
  /** The endpoints' URLs, in the order of their use. */
  urls: string[];
  tls: TlsSettings | undefined;
  login: Credentials | "callback" | undefined;
  requestTimeoutMs: number;
}

/** Each thread has its own TLS defaults, so these include the application's. */
export interface TlsSettings {
  ca: string | undefined;
  cert: string | undefined;
  key: string | undefined;
  defaultCas: string[] | undefined;
  minVersion: "TLSv1" | "TLSv1.1" | "TLSv1.2" | "TLSv1.3";
  ciphers: string;
}

export interface WantedLock extends Omit<LockOptions, "signal"> {
  kind: "lock";
  name: string;
}

export interface WantedTerm {
  kind: "term";
  name: string;
  ttlMs: number | undefined;
  value: string;
}

export type Wanted = WantedLock | WantedTerm;

/** How the application has used a grant. "lost" means that the function has run, and the loss preceded its end. */
export type Outcome = "skipped" | "returned" | "threw" | "lost";

/** The result of a credentials callback. `problem` completes the sentence "the credentials callback ...". */
export type CallbackResult = Credentials | { problem: string };

export type ToWorker =
  | { kind: "open"; client: number; settings: Settings }
  | { kind: "drop"; client: number }
  | { kind: "credentials"; client: number; result: CallbackResult }
  | { kind: "acquire"; client: number; hold: number; wanted: Wanted }
  | { kind: "abort"; hold: number }
  | { kind: "finish"; hold: number; outcome: Outcome };

/** The worker renews the lease until it gets "finish". */
export interface Granted {
  kind: "granted";
  hold: number;
  token: string;
  /** The index of the hold's deadline in the block of the last "memory" message. */
  cell: number;
}

/** The shared memory for the grants that follow. */
export interface Memory {
  kind: "memory";
  clock: SharedArrayBuffer;
  deadlines: BigInt64Array<SharedArrayBuffer>;
}

/** The last message of a hold. It follows the release. */
export interface Ended {
  kind: "ended";
  hold: number;
  failure: Failure | undefined;
  /** Whether a candidate should campaign again. */
  transient: boolean;
}

export type HoldEvent = Ended | { kind: "lost"; hold: number; failure: Failure };

export type FromWorker = Memory | Granted | HoldEvent | { kind: "credentials"; client: number } | { kind: "warning" | "debug"; text: string };

/** An error as plain data. A structured clone would lose its class and fields. */
export type Failure = { message: string } & (
  | { type: "notAcquired"; holders: readonly string[]; holderCount: number }
  | { type: "lost"; reason: LossReason }
  | { type: "denied" | "rejected"; code: string | undefined }
  | { type: "unavailable" | "other" }
);

export function toFailure(error: unknown): Failure {
  const message = describe(error);
  if (error instanceof NotAcquiredError) {
    return { type: "notAcquired", message, holders: error.holders, holderCount: error.holderCount };
  }
  if (error instanceof LockLostError) return { type: "lost", message, reason: error.reason };
  if (error instanceof PermissionDeniedError) return { type: "denied", message, code: error.code };
  if (error instanceof RequestError) return { type: "rejected", message, code: error.code };
  return { type: error instanceof UnavailableError ? "unavailable" : "other", message };
}

export function toError(failure: Failure): LatchkeyError {
  switch (failure.type) {
    case "notAcquired":
      return new NotAcquiredError(failure.message, failure.holders, failure.holderCount);
    case "lost":
      return new LockLostError(failure.message, failure.reason);
    case "denied":
      return new PermissionDeniedError(failure.message, failure.code);
    case "rejected":
      return new RequestError(failure.message, failure.code);
    case "unavailable":
      return new UnavailableError(failure.message);
    case "other":
      return new LatchkeyError(failure.message);
  }
}
