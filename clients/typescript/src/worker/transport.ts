import { UnavailableError } from "../errors.js";
import type { Aborter } from "./aborter.js";
import { retry, type Call } from "./call.js";
import type { Cluster, Response } from "./cluster.js";
import { Crowds } from "./crowds.js";
import { Gate } from "./gate.js";
import { now, type Limit } from "./time.js";

/** Sends a client's calls. Each kind has its own gate, so that a burst of one kind cannot starve another. */
export class Transport {
  readonly gates: Record<"newCalls" | "holders" | "waiters" | "releases", Gate>;
  readonly crowds = new Crowds();

  /** @param timeout The milliseconds for which a request is retried by default. */
  constructor(
    readonly cluster: Cluster,
    readonly timeout: number,
  ) {
    const gate = (slots: number, yieldsTo?: Gate[]) => new Gate(slots, () => cluster.patience, yieldsTo);
    const started = { holders: gate(128), waiters: gate(64), releases: gate(64) };
    // If the client cannot keep up with the leases that it has, it opens no more.
    this.gates = { ...started, newCalls: gate(32, Object.values(started)) };
  }

  /** Returns a limit that fails with UnavailableError. `action` completes the sentence "cannot ...". */
  limit(action: string, signal: Aborter | undefined, deadline = now() + this.timeout): Limit {
    const began = now();
    return {
      signal,
      deadline: () => deadline,
      timeout: (pause) => {
        const seconds = ((now() - began) / 1000).toFixed(1);
        return new UnavailableError(`cannot ${action} within ${seconds} s; ${pause ?? this.cluster.explainFailure(began)}`);
      },
    };
  }

  async call(call: Call, limit: Limit, gate?: Gate): Promise<Response> {
    const leave = gate && (await gate.enter(limit));
    try {
      return await retry(this.cluster, call, limit);
    } finally {
      leave?.();
    }
  }
}
