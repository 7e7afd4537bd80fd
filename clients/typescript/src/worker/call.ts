// The retry policy of docs/design/clients.md.

import { RequestError } from "../errors.js";
import { Aborter } from "./aborter.js";
import { MAX_PATIENCE, type Cluster, type Request, type Response } from "./cluster.js";
import type { Endpoint } from "./endpoint.js";
import { needsLogin, Transient } from "./responses.js";
import { Alarm, earlier, later, limited, now, type Limit } from "./time.js";

const FIRST_PAUSE = 100;
const MAX_PAUSE = 1000;
/** A waiter must return within the five seconds for which the server keeps its position. */
const MAX_RETRY_AFTER = 2500;
const MAX_OPEN_ATTEMPTS = 4;
/** It is small, because each early repeat of a renewal adds to an overload. */
const PACE_JITTER = 0.05;
/** The least time between the probes of a renewal or release. With less, a fleet turns a stall into a lasting overload. */
const RENEWAL_PROBE_DELAY = 3000;
/** A probe dials if the connections to its endpoint have been idle for this long. */
const PROBE_CONNECTION_AGE = 15_000;
/** A waiter replaces its request before a proxy's idle timeout of 15 s, and sooner if it may not have arrived. */
export const REFRESH_INTERVAL = 10_000;
export const FIRST_REFRESH = 2000;
/** A waiter that is far back in its queue keeps a request for at least this long, unless that fails. */
const FAR_BACK_REFRESH = 35_000;
/** After a failover, waiters reconnect within this time. */
const RECONNECT_SPREAD = 1000;

export interface Call extends Request {
  /**
   * Reports whether the cluster has not served the application's call yet. A rejected login is then final.
   * Later requests have a lease to lose, so they wait for a new password.
   */
  isInitial?: () => boolean;
  /** Returns the end of the lease that the call must precede. */
  leaseEnd?: () => number;
  /** Until this time, the server may hold the request while it waits for a lock. */
  blocksUntil?: number | undefined;
  /** Replaces a blocking request periodically, before its time is over. */
  refreshes?: boolean;
  /** Reports whether so many waiters precede this one that its grant is not imminent. */
  isFarBack?: () => boolean;
}

interface Attempt {
  endpoint: Endpoint;
  at: number;
  patience: number;
  signal: Aborter;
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
  #timer: Alarm | undefined;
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
    this.#timer?.cancel();
    this.cluster.onFailover.delete(this.#follow);
    this.#keepNewest(0);
  }

  get #blocking(): boolean {
    return now() < (this.call.blocksUntil ?? 0);
  }

  #keepNewest(count: number): void {
    for (const attempt of this.#open.splice(0, this.#open.length - count)) attempt.signal.abort();
  }

  #schedule(delay: number, action: () => void): void {
    this.#timer?.cancel();
    this.#timer = Alarm.after(Math.max(1, delay), action);
  }

  /** Returns the longest time until the next attempt of a renewal: a third of the remaining lease. */
  #pace(): number {
    const third = ((this.call.leaseEnd?.() ?? Infinity) - now()) / 3;
    return Math.max(third * (1 - PACE_JITTER * Math.random()), FIRST_PAUSE);
  }

  #send(endpoint: Endpoint, refreshAfter = FIRST_REFRESH + 4 * this.cluster.latency): Attempt {
    this.#keepNewest(MAX_OPEN_ATTEMPTS - 1);
    const { patience } = this.cluster;
    const attempt = { endpoint, at: now(), patience, signal: new Aborter() };
    const stalled = this.#open.length > 0;
    const blocking = this.#blocking;
    // Idle connections may have died silently too, unless they have served a recent probe of another endpoint.
    if (stalled && !blocking) endpoint.closeIdle(endpoint === this.cluster.preferred ? 0 : PROBE_CONNECTION_AGE);
    const how = { signal: attempt.signal, fresh: stalled && blocking, drains: !blocking };
    this.#open.push(attempt);
    this.#last = attempt;
    this.#preferred = this.cluster.preferred;
    this.cluster.attempt(endpoint, this.call, how).then(
      (response) => this.#succeed(attempt, response),
      (error: unknown) => this.#fail(attempt, error),
    );
    if (blocking) {
      this.#refreshAfter(Math.min(refreshAfter, REFRESH_INTERVAL));
    } else {
      const least = this.call.leaseEnd && this.#probes > 0 ? RENEWAL_PROBE_DELAY : 0;
      const delay = Math.max(least, Math.min(patience * 2 ** this.#probes, MAX_PATIENCE));
      this.#probeAfter(later(delay), now() + this.#pace());
    }
    return attempt;
  }

  #sendOnward(): void {
    const { preferred } = this.cluster;
    this.#send(preferred === this.#preferred ? this.cluster.after(this.#last.endpoint) : preferred);
  }

  #refreshAfter(interval: number): void {
    const untilOverdue = (this.call.blocksUntil ?? 0) - now() + this.cluster.patience;
    this.#schedule(Math.min(this.call.refreshes ? earlier(interval) : Infinity, untilOverdue), () => this.#refresh());
  }

  /** Keeps the previous request open, because the new one may reach a frozen node. */
  #refresh(): void {
    if (this.#blocking && this.call.isInitial?.()) {
      // The cluster may only be slow. Another call is finding that out.
      this.#schedule(this.cluster.patience, () => this.#refresh());
      return;
    }
    if (this.#blocking && now() < this.#last.at + FAR_BACK_REFRESH && this.call.isFarBack?.()) {
      this.#refreshAfter(REFRESH_INTERVAL);
      return;
    }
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
    // One stall must not raise the patience much. But if a later attempt is slow too, further probes would only add load.
    const slowEverywhere = index < this.#open.length;
    this.stop();
    this.resolve(response);
    if (this.call.blocksUntil !== undefined) return; // a wait for a lock says nothing about the endpoints
    const { cluster } = this;
    cluster.recordSuccess(attempt.endpoint, response.sent, slowEverywhere ? MAX_PATIENCE : attempt.patience);
    if (cluster.preferred.provenAt < this.#began) cluster.failOver(cluster.preferred, attempt.endpoint, attempt.at);
    else if (overtaken) cluster.failOver(overtaken.endpoint, cluster.preferred, attempt.at);
  }

  #fail(attempt: Attempt, error: unknown): void {
    if (this.#close(attempt) < 0) return;
    if (error instanceof RequestError && (this.call.isInitial?.() || !needsLogin(error))) {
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
