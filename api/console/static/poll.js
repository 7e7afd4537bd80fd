// Keeps a view up to date.

import { ApiError } from "./api.js";

/**
 * @template T
 * @typedef {object} Result
 * @property {T} [data] the last successful response
 * @property {Date} [at] when data arrived
 * @property {ApiError} [error] set if the last request failed
 * @property {boolean} [overdue] set while a newer response should have arrived
 */

// After two slow responses the pause grows, so that one view keeps the node busy for about a tenth of the
// time. A single one is more likely due to an election.
const pausePerBusyTime = 9;
const maxPauseMs = 15_000;

// A response is overdue after this time, or after twice its usual time. The request itself may wait much longer.
const minPatienceMs = 2500;
// Data that is already old when a request starts, as in a tab that was hidden, gets this time to be replaced without a flicker.
const graceMs = 300;

let paused = false;
/** Emits "hurry" to end the pause of every poller. */
const events = new EventTarget();

/** @param {boolean} value */
export function setPaused(value) {
  paused = value;
  hurry();
}

/** Makes every poller that is between two requests send the next one now. */
export function hurry() {
  events.dispatchEvent(new Event("hurry"));
}

/** @template T */
export class Poller {
  /** @type {Result<T>} */
  result = {};
  /** @type {AbortController | undefined} */
  #request;
  #inFlight = false;
  /** Starts the next request, or marks the one in flight as overdue. */
  #timer = 0;
  #lastBusyMs = 0;
  #patienceMs = minPatienceMs;
  /** When the result becomes overdue, by the wall clock, which also runs while the computer sleeps. */
  #freshUntil = 0;
  #options;

  /** @param {{load: (signal: AbortSignal) => Promise<T>, show: (result: Result<T>) => void, intervalMs: number, ignoresPause?: boolean, maxPauseMs?: number}} options */
  constructor(options) {
    this.#options = options;
    document.addEventListener("visibilitychange", () => {
      if (this.#due()) this.refresh();
    });
    events.addEventListener("hurry", () => {
      if (this.#due() && !this.#inFlight) this.refresh();
    });
  }

  /** Discards the result and starts polling. */
  start() {
    this.stop();
    this.#freshUntil = Infinity;
    void this.#poll();
  }

  /** Cancels the request in flight and clears the view. */
  stop() {
    this.#cancel();
    this.#publish({});
  }

  /** Reloads now, if the poller is running. */
  refresh() {
    if (this.#request) void this.#poll();
  }

  #cancel() {
    clearTimeout(this.#timer);
    this.#request?.abort();
    this.#request = undefined;
  }

  /** @returns {boolean} */
  #due() {
    return !document.hidden && (!paused || this.#options.ignoresPause === true);
  }

  /** @param {Result<T>} result */
  #publish(result) {
    this.result = result;
    this.#options.show(result);
  }

  /** @returns {Promise<void>} */
  async #poll() {
    this.#cancel();
    const { signal } = (this.#request = new AbortController());
    const begin = performance.now();
    this.#inFlight = true;
    const overdueInMs = Math.min(Math.max(this.#freshUntil - Date.now(), graceMs), this.#patienceMs);
    this.#timer = setTimeout(() => this.#publish({ ...this.result, overdue: true }), overdueInMs);
    let pauseMs = this.#options.intervalMs;
    /** @type {Result<T>} */
    let result;
    try {
      result = { data: await this.#options.load(signal), at: new Date() };
      const busyMs = performance.now() - begin;
      const usualMs = Math.min(busyMs, this.#lastBusyMs);
      pauseMs = Math.max(pauseMs, Math.min(usualMs * pausePerBusyTime, this.#options.maxPauseMs ?? maxPauseMs));
      this.#patienceMs = Math.max(minPatienceMs, 2 * usualMs);
      this.#lastBusyMs = busyMs;
    } catch (thrown) {
      const error = ApiError.from(thrown);
      result = error.kind === "denied" ? { error } : { ...this.result, error };
    }
    if (signal.aborted) return;
    clearTimeout(this.#timer);
    this.#inFlight = false;
    this.#freshUntil = Date.now() + pauseMs + this.#patienceMs;
    this.#schedule(pauseMs);
    this.#publish(result);
  }

  /** @param {number} ms */
  #schedule(ms) {
    this.#timer = setTimeout(() => (this.#due() ? this.refresh() : this.#schedule(ms)), ms);
  }
}
