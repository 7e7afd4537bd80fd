import { Deadline, type Loss } from "../deadline.js";
import { describe, lockLost, RequestError, UnavailableError, type LatchkeyError } from "../errors.js";
import { Aborter } from "./aborter.js";
import type { Entry } from "./claim.js";
import type { Renewable } from "./renewals.js";
import { isGone } from "./responses.js";
import type { Services } from "./services.js";
import type { Session } from "./sessions.js";
import { Alarm, explainPause, now, sleepUntil } from "./time.js";

/** The share of a TTL that the client relies on. The rest covers clock drift. */
const SAFE_SHARE = 0.95;
/** After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through. */
const RENEWALS_PER_TTL = 4;
/** Renewals also find force-releases and frozen nodes, so a long TTL must not make them rare. */
export const MAX_RENEWAL_INTERVAL = 4000;
/** A renewal may be early by this share of its interval, so that it can join others. */
const EARLY_SHARE = 0.2;
/** A reused session may have a stray entry. For this share of the TTL, only the acquire may renew it, which would find that entry. */
const MIN_QUIET_SHARE = 0.05;
const DENIAL_PAUSE = 500;

/** Renews a session for one call, and reports its loss before the server can let it expire. */
export class Lease implements Renewable {
  /** The application's thread can record an expiry here too. */
  readonly deadline = Deadline.allocate();
  /** It is set at the grant. */
  entry: Entry | undefined;
  /** Whether a renewal has succeeded during this call. */
  hasRenewed = false;
  /** Invariant: once it is set, it stays, and nothing is renewed. */
  #loss: { reason: Loss; why: string | undefined } | undefined;
  /** Invariant: after it has aborted, the lease does not change the session, which may serve another call. */
  readonly #stop = new Aborter();
  readonly #alarm: Alarm;

  /** @param label Names the lock or election in errors. */
  constructor(
    private readonly services: Services,
    readonly session: Session,
    reused: boolean,
    private readonly label: string,
    private readonly onLoss: () => void,
  ) {
    this.deadline.extend(this.end);
    this.#alarm = new Alarm(
      () => this.end,
      () => this.check(),
    );
    this.#scheduleRenewal(reused ? quietTime(session.ttl, this.end - now()) : 0);
  }

  get end(): number {
    return Math.floor(this.session.renewed + this.session.ttl * SAFE_SHARE);
  }

  get lost(): boolean {
    return this.#loss !== undefined;
  }

  /** Reads the clock, because after a pause other code can run before the alarm. */
  check(): void {
    const reason = this.#stop.aborted ? undefined : this.deadline.check(now());
    if (!reason) return;
    const { renewed } = this.session;
    const explain = () => explainPause(renewed) ?? this.services.transport.cluster.explainFailure(renewed);
    this.#loss = { reason, why: reason === "expired" ? explain() : undefined };
    this.stop();
    this.onLoss();
  }

  /** Returns the error for a loss, which depends on whether the function has started. */
  failure(started: boolean): LatchkeyError | undefined {
    if (!this.#loss) return undefined;
    const { reason, why } = this.#loss;
    if (started) return lockLost(this.label, reason, why);
    const failed = `cannot keep waiting for ${this.label}`;
    if (reason === "expired") return new UnavailableError(`${failed}: its lease was not renewed in time; ${why ?? ""}`);
    if (this.entry) return new RequestError(`${failed}: it was force-released, or its lease was revoked`, "entry_lost");
    return new RequestError(`${failed}: its lease was revoked`, "session_not_found");
  }

  /**
   * Records the grant, after which renewals also check the entry. The caller must have found the lease valid.
   * @param renewed When the acquire was sent, if its response has reported a renewal.
   */
  grant(entry: Entry, renewed: number | undefined): void {
    this.entry = entry;
    if (renewed !== undefined) this.#advance(renewed);
    this.#scheduleRenewal(0);
  }

  /** Ends the renewals and the reports of a loss. */
  stop(): void {
    this.#stop.abort();
    this.#alarm.cancel();
    this.services.renewals.cancel(this);
  }

  /** Keeps the lease until a time, unless it is lost. */
  async keepUntil(time: number): Promise<void> {
    await sleepUntil(time, this.#stop).catch(() => undefined);
  }

  onRenewed(sent: number): void {
    this.check(); // a late response must not revive the lease
    if (this.#stop.aborted) return;
    this.hasRenewed = true;
    this.#advance(sent);
    this.#scheduleRenewal(0);
  }

  onRejected(error: unknown): void {
    this.check(); // after a pause, the news of an expiry can overtake the alarm
    if (isGone(error)) this.deadline.lose("taken");
    this.check();
    if (this.#stop.aborted) return;
    // The lease still runs, and a permission may return.
    this.services.transport.cluster.recordFailure(describe(error));
    const latest = now() + DENIAL_PAUSE;
    this.services.renewals.schedule(this, latest - EARLY_SHARE * DENIAL_PAUSE, latest);
  }

  #advance(sent: number): void {
    this.session.renewed = Math.max(this.session.renewed, sent);
    this.deadline.extend(this.end);
  }

  /** @param quiet The least time until the renewal. */
  #scheduleRenewal(quiet: number): void {
    const time = now();
    const interval = this.session.ttl / RENEWALS_PER_TTL;
    const latest = Math.min(this.session.renewed + interval, time + MAX_RENEWAL_INTERVAL);
    const earliest = latest - EARLY_SHARE * Math.min(interval, MAX_RENEWAL_INTERVAL);
    this.services.renewals.schedule(this, Math.max(earliest, time + quiet), Math.max(latest, time + (1 + EARLY_SHARE) * quiet));
  }
}

/**
 * Returns the least time from taking an idle session to its first renewal.
 * The acquire counts as an attempt to renew, so the next is due when a third of the remaining lease has passed.
 */
function quietTime(ttl: number, remaining: number): number {
  const latest = Math.min(remaining / 3, ttl / RENEWALS_PER_TTL);
  return Math.max(MIN_QUIET_SHARE * ttl, latest / (1 + EARLY_SHARE));
}
