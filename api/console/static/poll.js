// Keeps a view up to date.

import { ApiError } from "./api.js";

/**
 * @template T
 * @typedef {object} Result
 * @property {T} [data] the last successful response
 * @property {Date} [at] when data arrived
 * @property {ApiError} [error] set if the last request failed
 */

// After two slow responses the pause grows, so that one view keeps the node busy for about a tenth of the
// time. A single one is more likely due to an election.
const pausePerBusyTime = 9;
const maxPauseMs = 15_000;

let paused = false;

/** @param {boolean} value */
export function setPaused(value) {
  paused = value;
}

/** @template T */
export class Poller {
  /** @type {Result<T>} */
  result = {};
  /** @type {AbortController | undefined} */
  #request;
  #timer = 0;
  #lastBusyMs = 0;
  #options;

  /** @param {{load: (signal: AbortSignal) => Promise<T>, show: (result: Result<T>) => void, intervalMs: number, ignoresPause?: boolean, maxPauseMs?: number}} options */
  constructor(options) {
    this.#options = options;
    document.addEventListener("visibilitychange", () => {
      if (this.#due()) this.refresh();
    });
  }

  /** Discards the result and starts polling. */
  start() {
    this.stop();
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
    let pauseMs = this.#options.intervalMs;
    /** @type {Result<T>} */
    let result;
    try {
      result = { data: await this.#options.load(signal), at: new Date() };
      const busyMs = performance.now() - begin;
      pauseMs = Math.max(pauseMs, Math.min(Math.min(busyMs, this.#lastBusyMs) * pausePerBusyTime, this.#options.maxPauseMs ?? maxPauseMs));
      this.#lastBusyMs = busyMs;
    } catch (thrown) {
      const error = ApiError.from(thrown);
      result = error.kind === "denied" ? { error } : { ...this.result, error };
    }
    if (signal.aborted) return;
    this.#schedule(pauseMs);
    this.#publish(result);
  }

  /** @param {number} ms */
  #schedule(ms) {
    this.#timer = setTimeout(() => (this.#due() ? this.refresh() : this.#schedule(ms)), ms);
  }
}
