import { debuglog } from "node:util";

import type { Endpoint, Post } from "./endpoint.js";
import type { Login } from "./login.js";
import { decode, needsLogin, Transient, type Json } from "./responses.js";
import { later, now } from "./time.js";

const MIN_PATIENCE = 750;
export const MAX_PATIENCE = 8000;
const PROBE_INTERVAL = 2000;

const debug = debuglog("latchkey");

/** An idempotent request. */
export interface Request {
  path: string;
  /** Returns the body of the next attempt. */
  body: () => object;
  /** Recognizes Latchkey's response. */
  accepts: (body: Json) => boolean;
}

export interface Response {
  body: Json;
  /** When the successful attempt was sent. */
  sent: number;
}

/** What a client knows about its endpoints: which to use, how fast they are, and how they have failed. */
export class Cluster {
  /** The endpoint that gets the first attempt of each call. */
  preferred: Endpoint;
  latency = 0;
  respondedAt = -Infinity;
  /** They are called if a retry has succeeded while an endpoint failed or stalled. */
  readonly onFailover = new Set<(bad: Endpoint, retriedAt: number, moved: boolean) => void>();
  #probeAt = 0;
  #failure = { text: "", at: -Infinity };

  constructor(
    private readonly endpoints: readonly [Endpoint, ...Endpoint[]],
    readonly login: Login | undefined,
  ) {
    this.preferred = endpoints[0];
  }

  /** The time after which a request is overdue. */
  get patience(): number {
    return Math.max(MIN_PATIENCE, Math.min(4 * this.latency, MAX_PATIENCE));
  }

  after(endpoint: Endpoint): Endpoint {
    return this.endpoints[this.endpoints.indexOf(endpoint) + 1] ?? this.endpoints[0];
  }

  /** Returns 0 if an overdue call may be repeated now, and otherwise the time until it may ask again. */
  claimProbe(): number {
    if (now() < this.#probeAt) return later(this.#probeAt - now() + 1);
    this.#probeAt = now() + later(Math.max(PROBE_INTERVAL, this.patience));
    return 0;
  }

  /** Records a success. `patience` dates from the request, so that one stall counts once. */
  recordSuccess(endpoint: Endpoint, sent: number, patience: number): void {
    this.respondedAt = now();
    this.latency = Math.max(Math.min(this.respondedAt - sent, patience), this.latency / 2);
    endpoint.provenAt = Math.max(endpoint.provenAt, sent);
  }

  failOver(bad: Endpoint, good: Endpoint, retriedAt: number): void {
    const moved = good !== this.preferred;
    if (moved) debug("moving from %s to %s", bad.name, good.name);
    this.preferred = good;
    this.#probeAt = 0;
    if (bad !== good) bad.closeIdle();
    for (const notify of this.onFailover) notify(bad, retriedAt, moved);
  }

  recordFailure(text: string): void {
    debug("%s", text);
    this.#failure = { text, at: now() };
  }

  explainFailure(since: number): string {
    return this.#failure.at >= since ? `last failure: ${this.#failure.text}` : `no response from ${this.preferred.name}`;
  }

  /** Sends a request to one endpoint, and logs in if the endpoint asks for that. */
  async attempt(endpoint: Endpoint, request: Request, how: Pick<Post, "signal" | "fresh">): Promise<Response> {
    const send = async (token: string | undefined) => {
      const sent = now();
      const reply = await endpoint.post({ ...how, path: request.path, body: request.body(), token });
      return { body: decode(reply, request.accepts), sent };
    };
    const token = this.login?.tokenFor(endpoint);
    try {
      return await send(token);
    } catch (error) {
      if (!needsLogin(error)) throw error;
      if (!this.login) {
        error.message += "; the cluster needs a login, so pass user and password";
        throw error;
      }
      await this.login.refresh(endpoint, token, how.signal);
    }
    try {
      return await send(this.login.tokenFor(endpoint));
    } catch (error) {
      throw needsLogin(error) ? new Transient(error.message) : error; // the shared token was outdated too
    }
  }
}
