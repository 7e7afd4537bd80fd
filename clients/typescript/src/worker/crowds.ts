/** A waiter is far back if this many earlier waiters of its client wait for the same lock. */
const FRONT = 128;

/** The waiters of a client by lock, in the order of their arrival. */
export class Crowds {
  readonly #waiters = new Map<string, Set<object>>();

  join(name: string, waiter: object): void {
    this.#waiters.set(name, (this.#waiters.get(name) ?? new Set<object>()).add(waiter));
  }

  leave(name: string, waiter: object): void {
    const crowd = this.#waiters.get(name);
    if (crowd?.delete(waiter) && crowd.size === 0) this.#waiters.delete(name);
  }

  isFarBack(name: string, waiter: object): boolean {
    const front = this.#waiters.get(name)?.values().take(FRONT);
    return front?.every((other) => other !== waiter) ?? false;
  }
}
