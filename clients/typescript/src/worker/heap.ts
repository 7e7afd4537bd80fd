export interface HeapItem {
  /** Invariant: it does not change while the item is in a heap. */
  key: number;
  /** The item's position, or -1 if it is in no heap. Only the heap writes it. */
  index: number;
}

/** A binary min-heap that can remove any item. */
export class Heap<T extends HeapItem> {
  readonly #items: T[] = [];

  get first(): T | undefined {
    return this.#items[0];
  }

  add(item: T): void {
    this.#place(item, this.#items.length);
    this.#siftUp(item);
  }

  /** Has no effect if the item is in no heap. */
  remove(item: T): void {
    const { index } = item;
    if (index < 0) return;
    item.index = -1;
    const last = this.#items.pop();
    if (!last || last === item) return;
    this.#place(last, index);
    this.#siftUp(last);
    this.#siftDown(last);
  }

  #place(item: T, index: number): void {
    this.#items[index] = item;
    item.index = index;
  }

  #swap(a: T, b: T): void {
    const { index } = a;
    this.#place(a, b.index);
    this.#place(b, index);
  }

  #siftUp(item: T): void {
    while (item.index > 0) {
      const parent = this.#items[(item.index - 1) >> 1];
      if (!parent || parent.key <= item.key) return;
      this.#swap(item, parent);
    }
  }

  #siftDown(item: T): void {
    for (;;) {
      const left = this.#items[2 * item.index + 1];
      const right = this.#items[2 * item.index + 2];
      const child = left && right && right.key < left.key ? right : left;
      if (!child || child.key >= item.key) return;
      this.#swap(item, child);
    }
  }
}
