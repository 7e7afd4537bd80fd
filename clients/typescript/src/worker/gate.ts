import { Alarm, limited, type Limit } from "./time.js";

/** Limits the operations in flight, and admits the others in order. */
export class Gate {
  readonly #queue = new Set<() => void>();
  /** The gate that yields to this one. */
  #lower: Gate | undefined;

  /**
   * @param patience Returns the milliseconds after which an operation is stalled, and loses its slot.
   * @param yieldsTo While one of these gates has a queue, this one admits nothing.
   */
  constructor(
    private free: number,
    private readonly patience: () => number,
    private readonly yieldsTo: readonly Gate[] = [],
  ) {
    for (const higher of yieldsTo) higher.#lower = this;
  }

  /** Waits for a slot, and returns an idempotent function that frees it. */
  async enter(limit: Limit): Promise<() => void> {
    if (this.#open && this.#queue.size === 0) this.free--;
    else await this.#wait(limit);
    let left = false;
    const leave = () => {
      stalled.cancel();
      if (!left) this.#freeSlot();
      left = true;
    };
    const stalled = Alarm.after(this.patience(), leave);
    return leave;
  }

  get #open(): boolean {
    return this.free > 0 && this.yieldsTo.every((higher) => higher.#queue.size === 0);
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
      if (waiter.admitted) this.#freeSlot(); // the slot came right after the abort
      throw error;
    }
  }

  #freeSlot(): void {
    this.free++;
    this.#admit();
  }

  #admit(): void {
    for (const admit of this.#queue) {
      if (!this.#open) return;
      this.free--;
      this.#queue.delete(admit);
      admit();
    }
    if (this.#lower) this.#lower.#admit();
  }
}
