import { limited, type Limit } from "./time.js";

/** Limits the operations in flight, and admits the others in order. */
export class Gate {
  readonly #queue = new Set<() => void>();

  /** @param patience Returns the milliseconds after which an operation is stalled, and loses its slot. */
  constructor(
    private free: number,
    private readonly patience: () => number,
  ) {}

  /** Waits for a slot, and returns an idempotent function that frees it. */
  async enter(limit: Limit): Promise<() => void> {
    if (this.free > 0) this.free--;
    else await this.#wait(limit);
    let left = false;
    const leave = () => {
      clearTimeout(stalled);
      if (!left) this.#passOn();
      left = true;
    };
    const stalled = setTimeout(leave, this.patience());
    return leave;
  }

  async #wait(limit: Limit): Promise<void> {
    const waiter = { admitted: false };
    try {
      await limited<undefined>(limit, (resolve) => {
        const admit = () => {
          waiter.admitted = true;
          resolve(undefined);
        };
        this.#queue.add(admit);
        return () => this.#queue.delete(admit);
      });
    } catch (error) {
      if (waiter.admitted) this.#passOn(); // the slot came right after the abort
      throw error;
    }
  }

  #passOn(): void {
    const [next] = this.#queue;
    if (next) {
      this.#queue.delete(next);
      next();
    } else {
      this.free++;
    }
  }
}
