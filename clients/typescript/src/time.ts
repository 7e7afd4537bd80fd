// The lease clock, and waits that end at a deadline or an abort. All times are in milliseconds.

/** Timers ignore a suspend, so an alarm reads the clock at least this often. */
const CHECK_INTERVAL = 1000;
/** A smaller difference between the two clocks is rounding. */
const MIN_JUMP = 20;

let wallOffset = Date.now() - performance.now();
let jumps = 0;

/** Returns monotonic time plus all forward jumps of the wall clock, which is how a suspend appears. */
export function now(): number {
  const monotonic = performance.now();
  const offset = Date.now() - monotonic;
  if (offset - wallOffset > MIN_JUMP) jumps += offset - wallOffset;
  wallOffset = offset;
  return monotonic + jumps;
}

export function earlier(delay: number): number {
  return delay * (1 - 0.2 * Math.random());
}

export function later(delay: number): number {
  return delay * (1 + 0.25 * Math.random());
}

/** Calls `ring` from a timer when the clock has reached a deadline, which may move. */
export class Alarm {
  #timer: NodeJS.Timeout | undefined;
  #expected = 0;
  #pause = { length: 0, end: 0 };

  constructor(
    private readonly deadline: () => number,
    private readonly ring: () => void,
  ) {
    this.#set();
  }

  cancel(): void {
    clearTimeout(this.#timer);
  }

  /** Describes a pause of the process, if one has taken much of the time after `since`. */
  explainPause(since: number): string | undefined {
    this.#recordPause();
    if (this.#pause.end <= since || this.#pause.length < (now() - since) / 4) return undefined;
    const seconds = (this.#pause.length / 1000).toFixed(1);
    return `the event loop was blocked or the process was paused for at least ${seconds} s`;
  }

  #recordPause(): void {
    const end = now();
    if (end - this.#expected > CHECK_INTERVAL / 2) this.#pause = { length: end - this.#expected, end };
  }

  #set(): void {
    const delay = Math.max(1, Math.min(Math.ceil(this.deadline() - now()), CHECK_INTERVAL));
    this.#expected = now() + delay;
    this.#timer = setTimeout(() => {
      this.#recordPause();
      if (now() >= this.deadline()) this.ring();
      else this.#set();
    }, delay);
  }
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `listener` when a signal aborts, and returns a function that removes it.
 * A signal gets only one event listener, because Node warns if more than ten calls share it.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => undefined;
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    signal.addEventListener("abort", () => all.forEach((notify) => notify()), { once: true });
  }
  all.add(listener);
  return () => all.delete(listener);
}

/** Ends a wait with the signal's reason, or with the result of `timeout` at the deadline. */
export interface Limit {
  signal?: AbortSignal | undefined;
  deadline: () => number;
  timeout: (pause: string | undefined) => Error;
}

/** Starts an operation. It returns a function that frees the operation's resources, however the wait ends. */
type Start<T> = (resolve: (value: T) => void, reject: (error: unknown) => void) => () => void;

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

/** Waits for an operation within a limit. */
export function limited<T>(limit: Limit, start: Start<T>): Promise<T> {
  return abortable(limit.signal, (resolve, reject) => {
    const began = now();
    const stop = start(resolve, reject);
    const alarm: Alarm = new Alarm(limit.deadline, () => reject(limit.timeout(alarm.explainPause(began))));
    return () => {
      alarm.cancel();
      stop();
    };
  });
}

export function sleepUntil(time: number, signal: AbortSignal | undefined): Promise<void> {
  return abortable(signal, (resolve) => {
    const alarm = new Alarm(() => time, resolve);
    return () => alarm.cancel();
  });
}
