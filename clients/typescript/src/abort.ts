// Waits that end when a signal aborts.

/** The calls that wait for one signal. They share one event listener, because Node warns about more than ten. */
class Listeners extends Set<() => void> {
  handleEvent(): void {
    for (const notify of this) notify();
  }
}

const listeners = new WeakMap<AbortSignal, Listeners>();

/** Calls `listener` when a signal aborts, and returns a function that removes it. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => undefined;
  const all = listeners.get(signal) ?? new Listeners();
  if (all.size === 0) {
    listeners.set(signal, all);
    signal.addEventListener("abort", all);
  }
  all.add(listener);
  return () => {
    all.delete(listener);
    // Node does not collect the result of AbortSignal.any or AbortSignal.timeout while it has a listener.
    if (all.size === 0) signal.removeEventListener("abort", all);
  };
}

/** Starts an operation. It returns a function that frees the operation's resources, however the wait ends. */
export type Start<T> = (resolve: (value: T) => void, reject: (error: unknown) => void) => () => void;

/** Waits for an operation until the signal aborts. */
export async function abortable<T>(signal: AbortSignal | undefined, start: Start<T>): Promise<T> {
  signal?.throwIfAborted();
  const cleanups: (() => void)[] = [];
  try {
    return await new Promise<T>((resolve, reject) => {
      cleanups.push(onAbort(signal, () => reject(signal?.reason as Error)));
      cleanups.push(start(resolve, reject));
    });
  } finally {
    for (const cleanup of cleanups) cleanup();
  }
}

/** Waits for a promise until the signal aborts. The promise's operation continues. */
export function unlessAborted<T>(signal: AbortSignal, promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined); // nothing else handles it if the signal has already aborted
  return abortable(signal, (resolve, reject) => {
    promise.then(resolve, reject);
    return () => undefined;
  });
}
