/** How a lease was lost while it was in use. */
export type Loss = "expired" | "taken";

const EXPIRED = -1n;
const TAKEN = -2n;

/**
 * The end of a lease, or its loss, in memory that both threads share. A message could not reach a blocked event loop.
 * Invariant: a loss is final. It shares one cell with the end, so a renewal cannot overwrite it.
 */
export class Deadline {
  readonly #cell: BigInt64Array;

  constructor(readonly memory = new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT)) {
    this.#cell = new BigInt64Array(memory);
  }

  /** Moves the end, unless the lease is lost. */
  extend(end: number): void {
    this.#change(() => BigInt(Math.floor(end)));
  }

  /** Records a loss, unless there is one. */
  lose(loss: Loss): void {
    this.#change(() => (loss === "expired" ? EXPIRED : TAKEN));
  }

  /** Records an expiry if the end has come, and returns the loss. */
  check(now: number): Loss | undefined {
    const state = this.#change((end) => (now >= end ? EXPIRED : end));
    if (state >= 0n) return undefined;
    return state === EXPIRED ? "expired" : "taken";
  }

  #change(next: (end: bigint) => bigint): bigint {
    for (;;) {
      const state = Atomics.load(this.#cell, 0);
      if (state < 0n) return state;
      const changed = next(state);
      if (Atomics.compareExchange(this.#cell, 0, state, changed) === state) return changed;
    }
  }
}
