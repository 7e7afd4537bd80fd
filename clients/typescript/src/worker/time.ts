// Waits that end at a deadline of the lease clock. All times are in milliseconds.

import { Clock } from "../clock.js";
import { abortable, type Aborter, type Start } from "./aborter.js";
import { Heap, type HeapItem } from "./heap.js";

/** Timers ignore a suspend, so the alarms' timer reads the clock at least this often. */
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

/** All alarms share one timer, so an alarm costs nothing while it waits. */
const alarms = new Heap<Alarm>();
let timer: NodeJS.Timeout | undefined;
/** When the timer should fire, or Infinity if it is not set. */
let expected = Infinity;
let lastPause = { length: 0, end: 0 };

/** Calls `ring` from a timer when the clock has reached a deadline, which may move to a later time. */
export class Alarm implements HeapItem {
  key: number;
  index = -1;

  constructor(
    readonly deadline: () => number,
    readonly ring: () => void,
  ) {
    this.key = deadline();
    alarms.add(this);
    const time = now();
    if (recordPause(time) || Math.min(this.key, time + CHECK_INTERVAL) < expected - 1) setTimer();
  }

  static at(time: number, ring: () => void): Alarm {
    return new Alarm(() => time, ring);
  }

  static after(delay: number, ring: () => void): Alarm {
    return Alarm.at(now() + delay, ring);
  }

  cancel(): void {
    alarms.remove(this);
  }
}

function setTimer(): void {
  clearTimeout(timer);
  expected = Infinity;
  if (!alarms.first) return;
  const time = now();
  const delay = Math.max(1, Math.min(Math.ceil(alarms.first.key - time), CHECK_INTERVAL));
  expected = time + delay;
  timer = setTimeout(ringAlarms, delay);
}

function ringAlarms(): void {
  const time = now();
  recordPause(time);
  expected = time; // the alarms that are added meanwhile need not set the timer
  for (let alarm = alarms.first; alarm && alarm.key <= time; alarm = alarms.first) {
    alarms.remove(alarm);
    alarm.key = alarm.deadline();
    if (alarm.key <= time) alarm.ring();
    else alarms.add(alarm);
  }
  setTimer();
}

/** Reports whether the timer is so late that the process must have paused. */
function recordPause(time: number): boolean {
  if (time - expected <= CHECK_INTERVAL / 2) return false;
  lastPause = { length: time - expected, end: time };
  expected = Infinity;
  return true;
}

/** Describes a pause of the process, if one has taken much of the time after `since`. */
export function explainPause(since: number): string | undefined {
  if (recordPause(now())) setTimer();
  if (lastPause.end <= since || lastPause.length < (now() - since) / 4) return undefined;
  return `the process was paused for at least ${(lastPause.length / 1000).toFixed(1)} s`;
}

/** Ends a wait with the signal's reason, or with the result of `timeout` at the deadline. */
export interface Limit {
  signal?: Aborter | undefined;
  deadline: () => number;
  timeout: (pause: string | undefined) => Error;
}

/** Waits for an operation within a limit. */
export function limited<T>(limit: Limit, start: Start<T>): Promise<T> {
  return abortable(limit.signal, (resolve, reject) => {
    const stop = start(resolve, reject);
    const alarm = new Alarm(limit.deadline, () => reject(limit.timeout(explainPause(began))));
    const began = now();
    return () => {
      alarm.cancel();
      stop();
    };
  });
}

export function sleepUntil(time: number, signal: Aborter | undefined): Promise<void> {
  return abortable(signal, (resolve) => {
    const alarm = Alarm.at(time, resolve);
    return () => alarm.cancel();
  });
}
