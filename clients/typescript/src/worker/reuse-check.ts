import { Aborter } from "./aborter.js";
import type { Call } from "./call.js";
import type { Claim } from "./claim.js";
import { MAX_RENEWAL_INTERVAL, type Lease } from "./lease.js";
import { Alarm, earlier, now, type Limit } from "./time.js";
import type { Transport } from "./transport.js";

/** Ends the wait of a reused session whose cluster the client no longer trusts. */
export const DISTRUSTED = new Error("the session's cluster is no longer trusted");

/**
 * Watches the wait of a reused session until its first renewal.
 *
 * Opening a session would have found a frozen node, an outage or a replaced cluster. An acquire cannot, because its silence
 * may mean that the lock is busy. So if the acquire is overdue, a read of the lock takes the place of that request.
 */
export class ReuseCheck {
  #hasRead = false;
  /** When the read in flight was started. */
  #readingSince: number | undefined;
  #alarm: Alarm;
  readonly #stop = new Aborter();

  /**
   * @param opening The limit within which the call would have had to open a session.
   * @param fail Ends the wait.
   */
  constructor(
    private readonly transport: Transport,
    private readonly claim: Claim,
    private readonly lease: Lease,
    private readonly opening: Limit,
    private readonly fail: (error: Error) => void,
  ) {
    this.#alarm = Alarm.after(transport.cluster.patience, () => this.#check());
  }

  /** Whether the cluster has served a request of this call. */
  get passed(): boolean {
    return this.#hasRead || this.lease.hasRenewed || this.lease.entry !== undefined;
  }

  /** Takes the acquire's response. If the read is slow too, the delay was latency, which the release must expect. */
  onGrant(): void {
    if (this.#readingSince !== undefined) this.transport.cluster.recordUnanswered(this.#readingSince);
    this.stop();
  }

  stop(): void {
    this.#alarm.cancel();
    this.#stop.abort();
  }

  #check(): void {
    const { cluster } = this.transport;
    if (this.lease.hasRenewed) return;
    if (!this.passed && cluster.trust.trusted !== this.lease.session.clusterId) {
      this.fail(DISTRUSTED);
      return;
    }
    this.#alarm = Alarm.after(this.passed ? earlier(MAX_RENEWAL_INTERVAL) : cluster.patience, () => this.#check());
    // After its deadline, the acquire fails over and times out by itself.
    if (this.#readingSince === undefined && now() < this.claim.deadline) void this.#read();
  }

  async #read(): Promise<void> {
    const { transport, opening } = this;
    const call: Call = {
      path: "/api/v1/locks/validate",
      clusterId: this.lease.session.clusterId,
      body: () => ({ lock_key: this.claim.name, fencing_token: 2 }), // the token 1 would list all holders
      accepts: ({ valid }) => typeof valid === "boolean",
      isInitial: () => !this.passed,
    };
    this.#readingSince = now();
    try {
      await transport.call(call, { ...opening, signal: this.#stop, deadline: () => (this.passed ? Infinity : opening.deadline()) });
      this.#hasRead = true;
      this.#alarm.cancel();
      if (!this.#stop.aborted) this.#alarm = Alarm.after(earlier(MAX_RENEWAL_INTERVAL), () => this.#check());
    } catch (error) {
      if (!this.passed && !this.#stop.aborted) this.fail(error as Error);
    }
    this.#readingSince = undefined;
  }
}
