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

/** Waits for a number of milliseconds, or fails with the signal's reason. */
export async function sleep(delay: number, signal: AbortSignal | undefined): Promise<void> {
  signal?.throwIfAborted();
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const wake = () => resolve(undefined);
  const timer = setTimeout(wake, delay);
  const unlink = onAbort(signal, wake);
  await promise;
  clearTimeout(timer);
  unlink();
  signal?.throwIfAborted();
}
