// The retry policy of docs/design/clients.md.

import { RequestError } from "../errors.js";
import { MAX_PATIENCE, type Cluster, type Request, type Response } from "./cluster.js";
import type { Endpoint } from "./endpoint.js";
import { needsLogin, Transient } from "./responses.js";
import { earlier, later, limited, now, type Limit } from "./time.js";

const FIRST_PAUSE = 100;
const MAX_PAUSE = 1000;
/** A waiter must return within the five seconds for which the server keeps its position. */
const MAX_RETRY_AFTER = 2500;
const MAX_OPEN_ATTEMPTS = 4;
/** A waiter replaces its request before a proxy's idle timeout of 15 s, and sooner if it may not have arrived. */
const REFRESH_INTERVAL = 10_000;
const FIRST_REFRESH = 2000;
/** After a failover, waiters reconnect within this time. */
const RECONNECT_SPREAD = 1000;

export interface Call extends Request {
  /** Makes a rejected login final. Later calls have a lease to lose, so they wait for a new password. */
  initial?: boolean;
  /** The end of the lease that the call renews. */
  leaseEnd?: number;
  /** Until this time, the server may hold the request while it waits for a lock. */
  blocksUntil?: number;
}

interface Attempt {
  endpoint: Endpoint;
  at: number;
  patience: number;
  controller: AbortController;
}

/** Retries a request until it has a response or a RequestError, or until the limit ends it. */
export function retry(cluster: Cluster, call: Call, limit: Limit): Promise<Response> {
  return limited(limit, (resolve, reject) => {
    const attempts = new Attempts(cluster, call, resolve, reject);
    return () => attempts.stop();
  });
}

/** The attempts of one call. A slow attempt stays open beside the next, and the first response counts. */
class Attempts {
  readonly #began = now();
  /** The oldest comes first. */
  #open: Attempt[] = [];
  #last: Attempt;
  #preferred: Endpoint;
  #timer: NodeJS.Timeout | undefined;
  #pause = FIRST_PAUSE;
  #probes = 0;

  constructor(
    private readonly cluster: Cluster,
    private readonly call: Call,
    private readonly resolve: (response: Response) => void,
    private readonly reject: (error: unknown) => void,
  ) {
    this.#preferred = cluster.preferred;
    this.#last = this.#send(cluster.preferred);
    cluster.onFailover.add(this.#follow);
  }

  stop(): void {
    clearTimeout(this.#timer);
    this.cluster.onFailover.delete(this.#follow);
    this.#keepNewest(0);
  }

  get #blocking(): boolean {
    return now() < (this.call.blocksUntil ?? 0);
  }

  #keepNewest(count: number): void {
    for (const attempt of this.#open.splice(0, this.#open.length - count)) attempt.controller.abort();
  }

  #schedule(delay: number, action: () => void): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(action, Math.max(1, delay));
  }

  /** Returns the longest time until the next attempt of a renewal: a third of the remaining lease. */
  #pace(): number {
    return Math.max(earlier(((this.call.leaseEnd ?? Infinity) - now()) / 3), FIRST_PAUSE);
  }

  #send(endpoint: Endpoint, refreshAfter = FIRST_REFRESH + 4 * this.cluster.latency): Attempt {
    this.#keepNewest(MAX_OPEN_ATTEMPTS - 1);
    const { patience } = this.cluster;
    const attempt = { endpoint, at: now(), patience, controller: new AbortController() };
    const stalled = this.#open.length > 0;
    if (stalled && !this.#blocking) endpoint.closeIdle(); // they may have died silently too
    const how = { signal: attempt.controller.signal, fresh: stalled && this.#blocking };
    this.#open.push(attempt);
    this.#last = attempt;
    this.#preferred = this.cluster.preferred;
    this.cluster.attempt(endpoint, this.call, how).then(
      (response) => this.#succeed(attempt, response),
      (error: unknown) => this.#fail(attempt, error),
    );
    if (this.#blocking) {
      const untilOverdue = (this.call.blocksUntil ?? 0) - now() + patience;
      this.#schedule(Math.min(earlier(Math.min(refreshAfter, REFRESH_INTERVAL)), untilOverdue), () => this.#refresh());
    } else {
      this.#probeAfter(later(Math.min(patience * 2 ** this.#probes, MAX_PATIENCE)), now() + this.#pace());
    }
    return attempt;
  }

  #sendOnward(): void {
    const { preferred } = this.cluster;
    this.#send(preferred === this.#preferred ? this.cluster.after(this.#last.endpoint) : preferred);
  }

  /** Keeps the previous request open, because the new one may reach a frozen node. */
  #refresh(): void {
    this.#keepNewest(1);
    if (this.#blocking) this.#send(this.cluster.preferred, REFRESH_INTERVAL);
    else this.#sendOnward();
  }

  /** Repeats an overdue call when the client may probe, and at `latest` in any case. */
  #probeAfter(delay: number, latest: number): void {
    const paced = now() + delay >= latest;
    this.#schedule(paced ? latest - now() : delay, () => {
      const wait = paced ? 0 : this.cluster.claimProbe();
      if (wait > 0) {
        this.#probeAfter(wait, latest);
      } else {
        this.#probes++;
        this.#sendOnward();
      }
    });
  }

  /** Leaves a path that another call has found to be bad. */
  readonly #follow = (bad: Endpoint, retriedAt: number, moved: boolean): void => {
    const last = this.#last;
    if (last.endpoint !== bad || !this.#open.includes(last)) return;
    if (moved || (!this.#blocking && last.at < retriedAt && now() > last.at + last.patience)) {
      this.#schedule(Math.random() * (this.#blocking ? RECONNECT_SPREAD : FIRST_PAUSE), () => this.#send(this.cluster.preferred));
    }
  };

  /** Removes an attempt, and returns its position among the open ones, or -1 if it was canceled. */
  #close(attempt: Attempt): number {
    const index = this.#open.indexOf(attempt);
    if (index >= 0) this.#open.splice(index, 1);
    return index;
  }

  #succeed(attempt: Attempt, response: Response): void {
    const index = this.#close(attempt);
    if (index < 0) return;
    const overtaken = index > 0 ? this.#open[0] : undefined;
    this.stop();
    this.resolve(response);
    if (this.call.blocksUntil !== undefined) return; // a wait for a lock says nothing about the endpoints
    const { cluster } = this;
    cluster.recordSuccess(attempt.endpoint, response.sent, attempt.patience);
    if (cluster.preferred.provenAt < this.#began) cluster.failOver(cluster.preferred, attempt.endpoint, attempt.at);
    else if (overtaken) cluster.failOver(overtaken.endpoint, cluster.preferred, attempt.at);
  }

  #fail(attempt: Attempt, error: unknown): void {
    if (this.#close(attempt) < 0) return;
    if (error instanceof RequestError && (this.call.initial || !needsLogin(error))) {
      this.reject(error);
      return;
    }
    this.cluster.recordFailure(attempt.endpoint.explain(error), attempt.endpoint);
    if (attempt !== this.#last) return;
    const retryAfter = error instanceof Transient ? Math.min(error.retryAfterMs, MAX_RETRY_AFTER) : 0;
    this.#schedule(Math.min(Math.max(earlier(this.#pause), later(retryAfter)), this.#pace()), () => this.#sendOnward());
    this.#pause = Math.min(2 * this.#pause, MAX_PAUSE);
  }
}
