/** The settings of a client. */
export interface ClientOptions {
  /** `HOST:PORT` or a URL for each node, as a list or separated by commas. The default is `127.0.0.1:2379`. */
  endpoints?: string | readonly string[] | undefined;
  /** Turns on TLS. Without `ca`, the client trusts Node's default CAs. */
  tls?: TlsOptions | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** Returns the user and password for each login, so that locks survive a password change. */
  credentials?: (() => Credentials | Promise<Credentials>) | undefined;
  /** For how long the client retries a request during an outage. The default is 10,000. */
  requestTimeoutMs?: number | undefined;
}

/** The contents of PEM files, not their paths. */
export interface TlsOptions {
  ca?: string | Uint8Array | undefined;
  cert?: string | Uint8Array | undefined;
  key?: string | Uint8Array | undefined;
}

export interface Credentials {
  user: string;
  password: string;
}

export interface LockOptions {
  /** How long the lock outlives its last renewal. The default is 10,000. */
  ttlMs?: number | undefined;
  /** How long to wait for a busy lock. 0 tries once. By default, there is no limit. */
  waitMs?: number | undefined;
  /** Takes a shared lock. */
  shared?: boolean | undefined;
  /** Makes the lock a semaphore of this size. */
  capacity?: number | undefined;
  /** How much of `capacity` the call takes. The default is 1. */
  permits?: number | undefined;
  /** Text that `latchkey locks show` displays. */
  metadata?: string | undefined;
  /** Keeps the lock unavailable for this long after its grant, even if the function ends sooner. */
  holdAtLeastMs?: number | undefined;
  /** Ends the wait, or tells the function to stop. The lock is held until the function has ended. */
  signal?: AbortSignal | undefined;
}

export interface LeadOptions {
  /** How long the leadership outlives its last renewal. The default is 10,000. */
  ttlMs?: number | undefined;
  /** Text that observers of the election see, such as an address. If it is omitted or empty, it is `HOST:PID:RANDOM`. */
  value?: string | undefined;
  /** Ends the campaign, or tells the function to stop. The term lasts until the function has ended. */
  signal?: AbortSignal | undefined;
}

/** A held lock, or a term as the leader. */
export interface Grant {
  /** The fencing token, which is higher than that of every earlier holder. */
  readonly token: bigint;
  /**
   * Aborts if the lock may be lost, if the caller's signal aborts, and when the function has ended.
   * `aborted` and `throwIfAborted()` are current even while the event loop is blocked.
   */
  readonly signal: AbortSignal;
}

/** The function that runs under a lock. It must await all of its work, and must not return a generator. */
export type Work<T> = (grant: Grant) => T | PromiseLike<T>;
