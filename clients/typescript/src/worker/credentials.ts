import { PermissionDeniedError } from "../errors.js";
import type { CallbackResult } from "../messages.js";
import type { Credentials } from "../types.js";
import { abortable, type Aborter } from "./aborter.js";

/** If the callback takes longer, or its thread is blocked, its previous result stands in. */
const CALLBACK_PATIENCE = 500;

/** A client's user and password. */
export class CredentialSource {
  #latest: Credentials | undefined;
  readonly #waiters = new Set<(result: CallbackResult) => void>();

  /** @param source Fixed credentials, or a function that asks the application's thread to run the callback. */
  constructor(private readonly source: Credentials | (() => void)) {}

  get canChange(): boolean {
    return typeof this.source === "function";
  }

  async get(signal: Aborter): Promise<Credentials> {
    const { source } = this;
    if (typeof source !== "function") return source;
    const previous = this.#latest;
    const result = await abortable<CallbackResult>(signal, (resolve) => {
      this.#waiters.add(resolve);
      source();
      const timer = previous && setTimeout(resolve, CALLBACK_PATIENCE, previous);
      return () => {
        clearTimeout(timer);
        this.#waiters.delete(resolve);
      };
    });
    if (!("problem" in result)) return result;
    if (previous) return previous;
    throw new PermissionDeniedError(`the credentials callback ${result.problem}`, "unauthenticated");
  }

  /** Takes a result of the callback. A late one serves the next login. */
  receive(result: CallbackResult): void {
    if (!("problem" in result)) this.#latest = result;
    for (const wake of this.#waiters) wake(result);
  }
}
