/** How a lease was lost while it was in use. */
export type Loss = "expired" | "taken";

const EXPIRED = -1n;
const TAKEN = -2n;
/** Deadlines share blocks of this many cells, because creating shared memory and passing it to a thread is slow. */
const BLOCK_LENGTH = 1024;

/**
 * The end of a lease, or its loss, in memory that both threads share. A message could not reach a blocked event loop.
 * Invariant: a loss is final. It shares one cell with the end, so a renewal cannot overwrite it.
 */
export class Deadline {
  static #block = new BigInt64Array(new SharedArrayBuffer(0));
  static #used = 0;

  constructor(
    readonly block: BigInt64Array<SharedArrayBuffer>,
    readonly index: number,
  ) {}

  /** Returns a deadline with a cell that has never been used. */
  static allocate(): Deadline {
    if (Deadline.#used === Deadline.#block.length) {
      Deadline.#block = new BigInt64Array(new SharedArrayBuffer(BLOCK_LENGTH * BigInt64Array.BYTES_PER_ELEMENT));
      Deadline.#used = 0;
    }
    return new Deadline(Deadline.#block, Deadline.#used++);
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
      const state = Atomics.load(this.block, this.index);
      if (state < 0n) return state;
      const changed = next(state);
      if (Atomics.compareExchange(this.block, this.index, state, changed) === state) return changed;
    }
  }
}
