// Waits that end at a deadline of the lease clock. All times are in milliseconds.

import { abortable, type Start } from "../abort.js";
import { Clock } from "../clock.js";

/** Timers ignore a suspend, so an alarm reads the clock at least this often. */
const CHECK_INTERVAL = 1000;

export const clock = Clock.start();

export function now(): number {
  return clock.update();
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
    return `the process was paused for at least ${seconds} s`;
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

/** Ends a wait with the signal's reason, or with the result of `timeout` at the deadline. */
export interface Limit {
  signal?: AbortSignal | undefined;
  deadline: () => number;
  timeout: (pause: string | undefined) => Error;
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
