// Cancellation within the worker. An AbortController costs too much to create several for each lock.

/** Combines an AbortController and its signal. */
export class Aborter {
  /** Undefined until the abort. */
  #reason: Error | undefined;
  #listeners: Set<(reason: Error) => void> | undefined;

  get aborted(): boolean {
    return this.#reason !== undefined;
  }

  /** Only the first call has an effect. */
  abort(reason = CANCELED): void {
    if (this.#reason) return;
    this.#reason = reason;
    for (const notify of this.#listeners ?? []) notify(reason);
  }

  throwIfAborted(): void {
    if (this.#reason) throw this.#reason;
  }

  addListener(listener: (reason: Error) => void): void {
    this.#listeners ??= new Set();
    this.#listeners.add(listener);
  }

  removeListener(listener: (reason: Error) => void): void {
    this.#listeners?.delete(listener);
  }
}

const CANCELED = new Error("the wait was canceled");

/** Starts an operation. It returns a function that frees the operation's resources, however the wait ends. */
export type Start<T> = (resolve: (value: T) => void, reject: (error: unknown) => void) => () => void;

/** Waits for an operation until the signal aborts. */
export async function abortable<T>(signal: Aborter | undefined, start: Start<T>): Promise<T> {
  signal?.throwIfAborted();
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  const cleanup = start(resolve, reject);
  signal?.addListener(reject);
  try {
    return await promise;
  } finally {
    signal?.removeListener(reject);
    cleanup();
  }
}

/** Waits for a promise until the signal aborts. The promise's operation continues. */
export function unlessAborted<T>(signal: Aborter, promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined); // nothing else handles it if the signal has already aborted
  return abortable(signal, (resolve, reject) => {
    promise.then(resolve, reject);
    return () => undefined;
  });
}
