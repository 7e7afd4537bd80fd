import { onAbort } from "./abort.js";
import { LatchkeyError, lockLost, LockLostError, meansNotRun, NestedCallError } from "./errors.js";
import { asObject } from "./json.js";
import { toError, toFailure, type Ended, type Failure, type HoldEvent, type Outcome, type Wanted } from "./messages.js";
import { labelOf } from "./names.js";
import { Thread, type Held, type HoldListener, type Profile } from "./thread.js";
import type { Work } from "./types.js";

/** The application's side of one hold. It runs the function, while the worker thread acquires, renews and releases. */
export class Hold implements HoldListener {
  /** Whether a candidate should campaign again after `run` has failed. */
  transient = false;
  readonly #label: string;
  /** Tells the function to stop. */
  readonly #stop = new AbortController();
  readonly #granted = Promise.withResolvers<Held | undefined>();
  readonly #ended = Promise.withResolvers<Pick<Ended, "failure" | "transient">>();
  #state: "waiting" | "working" | "finished" = "waiting";
  #outcome: Outcome = "skipped";
  /** Invariant: it does not change after the function has ended. */
  #loss: LatchkeyError | undefined;

  constructor(
    private readonly profile: Profile,
    private readonly wanted: Wanted,
  ) {
    this.#label = labelOf(wanted.kind, wanted.name);
  }

  async run<T>(work: Work<T>, signal: AbortSignal | undefined): Promise<T> {
    signal?.throwIfAborted();
    const thread = Thread.get(this.#label);
    const hold = thread.acquire(this.profile, this.wanted, this);
    const unlink = onAbort(signal, () => {
      thread.send({ kind: "abort", hold });
      this.#stop.abort(signal?.reason);
    });
    const granted = await this.#granted.promise;
    const result = granted && (await this.#work(granted, work));
    unlink();
    if (granted) thread.send({ kind: "finish", hold, outcome: this.#outcome });
    const { failure, transient } = await this.#ended.promise;
    if (result) return this.#report(result, failure);

    signal?.throwIfAborted();
    this.transient = transient;
    throw toError(failure ?? { type: "other", message: `cannot acquire ${this.#label}: the wait was canceled` });
  }

  grant(held: Held): void {
    this.#granted.resolve(held);
  }

  receive(event: HoldEvent): void {
    if (event.kind === "lost") this.#lose(toError(event.failure));
    else this.#end(event);
  }

  abandon(why: string): void {
    const label = this.#label;
    this.#lose(lockLost(label, "expired", why));
    let failure: Failure | undefined;
    if (this.#state === "waiting") failure = { type: "unavailable", message: `cannot acquire ${label}: ${why}` };
    else if (this.#outcome === "returned" && this.wanted.kind === "lock") failure = toFailure(lockLost(label, "unconfirmed", why));
    this.#end({ failure, transient: true });
  }

  #end(ended: Pick<Ended, "failure" | "transient">): void {
    this.#granted.resolve(undefined);
    this.#ended.resolve(ended);
  }

  #lose(error: LatchkeyError): void {
    if (this.#state === "finished" || this.#loss) return;
    this.#loss = error;
    this.#stop.abort(error);
  }

  /** Returns how the function has ended, or undefined if it must not start. */
  async #work<T>({ token, clock, deadline }: Held, work: Work<T>): Promise<PromiseSettledResult<T> | undefined> {
    const check = () => {
      if (this.#state === "finished" || this.#loss) return;
      const loss = deadline.check(clock.read());
      if (loss) this.#lose(lockLost(this.#label, loss));
    };
    const signal = checking(this.#stop.signal, check);
    if (signal.aborted) return undefined;

    this.#state = "working";
    const [result] = await Promise.allSettled([(async () => this.#refuseGenerator(await work({ token, signal })))()]);
    check();
    this.#state = "finished";
    if (this.#loss) this.#outcome = "lost";
    else this.#outcome = result.status === "fulfilled" ? "returned" : "threw";
    this.#stop.abort(withoutStack(`${this.#label} is being released, because its function has ended`));
    return result;
  }

  #refuseGenerator<T>(value: T): T {
    if (!isGenerator(value)) return value;
    throw new TypeError(
      `the function under ${this.#label} returned a generator, whose body would run after the release; ` +
        "iterate it inside the function, for example with Array.fromAsync",
    );
  }

  /** Returns the function's result, or throws. `failure` is the worker's account of a loss. */
  #report<T>(result: PromiseSettledResult<T>, failure: Failure | undefined): T {
    const loss = this.#loss;
    if (loss instanceof LockLostError) {
      this.transient = true;
      const message = failure?.message ?? loss.message; // only the worker knows why its renewals failed
      if (result.status === "rejected" && result.reason !== loss) throw new LockLostError(message, loss.reason, { cause: result.reason });
      throw message === loss.message ? loss : new LockLostError(message, loss.reason);
    }
    if (result.status === "rejected") {
      const error: unknown = result.reason;
      if (!meansNotRun(error)) throw error;
      throw new NestedCallError(`the function under ${this.#label} has started, and a call inside it failed: ${error.message}`, error);
    }
    if (failure) throw toError(failure);
    return result.value;
  }
}

/** Also recognizes a transpiled generator, and a lazy helper such as `rows().map(f)`. A collection's iterator has no `return`. */
function isGenerator(value: unknown): boolean {
  const object = asObject(value);
  const iterable = Symbol.iterator in object || Symbol.asyncIterator in object;
  return iterable && typeof object.next === "function" && typeof object.return === "function";
}

/** Returns an error whose stack would show only this module, and cost more than the rest of a call on this thread. */
function withoutStack(message: string): LatchkeyError {
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0); // unlike an assignment, it tolerates frozen intrinsics
  const error = new LatchkeyError(message);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  return error;
}

const CHECK = Symbol("check");
type CheckingSignal = AbortSignal & { [CHECK]: () => void };

function checkedProperty(name: "aborted" | "reason"): PropertyDescriptor {
  return {
    get(this: CheckingSignal): unknown {
      this[CHECK]();
      return Reflect.get(AbortSignal.prototype, name, this);
    },
  };
}

/** All signals share these functions, and so keep one shape in the engine. */
const CHECKED_PROPERTIES = Object.entries<PropertyDescriptor>({
  aborted: checkedProperty("aborted"),
  reason: checkedProperty("reason"),
  throwIfAborted: {
    value(this: AbortSignal) {
      if (this.aborted) throw this.reason;
    },
  },
});

/** Makes a signal call `check` before it reports its state, so that it does not depend on a message. */
function checking(signal: AbortSignal, check: () => void): AbortSignal {
  Object.defineProperty(signal, CHECK, { value: check });
  for (const [name, descriptor] of CHECKED_PROPERTIES) Object.defineProperty(signal, name, descriptor);
  return signal;
}
