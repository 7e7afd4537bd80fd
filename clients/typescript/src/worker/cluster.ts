import type { Json } from "../json.js";
import type { Addresses } from "./addresses.js";
import type { Endpoint, Outgoing } from "./endpoint.js";
import type { Login, Logins } from "./login.js";
import { debug } from "./parent.js";
import { decode, needsLogin, Transient } from "./responses.js";
import { later, now } from "./time.js";
import { Trust, type Origin } from "./trust.js";

const MIN_PATIENCE = 750;
export const MAX_PATIENCE = 8000;
const PROBE_INTERVAL = 2000;

/** An idempotent request. */
export interface Request {
  path: string;
  /** The cluster of the request's session. No other may execute it. */
  clusterId: string | undefined;
  /** Returns the body of the next attempt. */
  body: () => object;
  /** Recognizes Latchkey's response. */
  accepts: (body: Json) => boolean;
  /** Reads each accepted response, given the body of its attempt. If it throws, the attempt has failed. */
  inspect?: (response: Response, body: object) => void;
}

export interface Response extends Origin {
  body: Json;
  /** When the successful attempt was sent. */
  sent: number;
}

/** What a client knows about its endpoints: which to use, how fast they are, and how they have failed. */
export class Cluster {
  readonly trust: Trust;
  latency = 0;
  respondedAt = -Infinity;
  /** They are called if a retry has succeeded while an endpoint failed or stalled. */
  readonly onFailover = new Set<(bad: Endpoint, retriedAt: number, moved: boolean) => void>();
  #probeAt = 0;
  /** It doubles with each probe until a request succeeds. */
  #probeInterval = PROBE_INTERVAL;
  #preferred: Endpoint;
  #failure: { text: string; at: number; endpoint?: Endpoint | undefined } = { text: "", at: -Infinity };
  readonly #failures = new WeakMap<Endpoint, { text: string; at: number }>();

  constructor(
    private readonly addresses: Addresses,
    readonly logins: Logins | undefined,
  ) {
    this.trust = new Trust(addresses);
    this.#preferred = addresses.after(undefined);
  }

  /** The endpoint that gets the first attempt of each call. */
  get preferred(): Endpoint {
    if (this.#preferred.retired) this.#preferred = this.addresses.after(undefined);
    return this.#preferred;
  }

  /** The time after which a request is overdue. */
  get patience(): number {
    return Math.max(MIN_PATIENCE, Math.min(4 * this.latency, MAX_PATIENCE));
  }

  /** Returns the endpoint for the retry of an attempt that has failed or stalled. */
  after(endpoint: Endpoint): Endpoint {
    this.addresses.refresh(true);
    return this.addresses.after(endpoint);
  }

  /** Returns the login for a request, whose session may belong to a cluster. */
  loginAt(endpoint: Endpoint, clusterId: string | undefined): Login | undefined {
    return this.logins?.of(clusterId ?? this.trust.clusterOf(endpoint));
  }

  /** Returns 0 if an overdue call may be repeated now, and otherwise the time until it may ask again. */
  claimProbe(): number {
    if (now() < this.#probeAt) return later(this.#probeAt - now() + 1);
    this.#probeAt = now() + later(Math.max(this.#probeInterval, this.patience));
    this.#probeInterval = Math.min(2 * this.#probeInterval, MAX_PATIENCE);
    return 0;
  }

  /** Records a success. Its latency counts up to `limit`. */
  recordSuccess(endpoint: Endpoint, sent: number, limit: number): void {
    this.respondedAt = now();
    this.#probeInterval = PROBE_INTERVAL;
    this.latency = Math.max(Math.min(this.respondedAt - sent, limit), this.latency / 2);
    endpoint.provenAt = Math.max(endpoint.provenAt, sent);
  }

  /** Records a request that has become unnecessary before its response, and so took at least until now. */
  recordUnanswered(sent: number): void {
    this.latency = Math.max(this.latency, Math.min(now() - sent, MAX_PATIENCE));
  }

  failOver(bad: Endpoint, good: Endpoint, retriedAt: number): void {
    const moved = good !== this.preferred;
    if (moved) debug(`moving from ${bad.name} to ${good.name}`);
    this.#preferred = good;
    this.#probeAt = 0;
    if (bad !== good) bad.closeIdle();
    for (const notify of this.onFailover) notify(bad, retriedAt, moved);
  }

  recordFailure(text: string, endpoint?: Endpoint): void {
    debug(text);
    this.#failure = { text, at: now(), endpoint };
    if (endpoint) this.#failures.set(endpoint, this.#failure);
  }

  /** Includes the other addresses of the name that failed last, because one of them may have the real cause. */
  explainFailure(since: number): string {
    const { text, at, endpoint } = this.#failure;
    if (at < since) return `no response from ${this.preferred.name}`;
    const others = this.addresses.all
      .filter((other) => other !== endpoint && other.url === endpoint?.url)
      .flatMap((other) => this.#failures.get(other) ?? [])
      .filter((failure) => failure.at >= since);
    return `last failure: ${[text, ...others.map((failure) => failure.text)].join("; ")}`;
  }

  /** Sends a request to one endpoint, and logs in if the endpoint asks for that. */
  async attempt(endpoint: Endpoint, request: Request, how: Pick<Outgoing, "signal" | "fresh" | "drains">): Promise<Response> {
    const { path, clusterId } = request;
    const send = async (token: string | undefined): Promise<Response> => {
      const sent = now();
      const body = request.body();
      const reply = await endpoint.send({ path, clusterId, body, token, signal: how.signal, fresh: how.fresh, drains: how.drains });
      this.trust.observe(endpoint, reply.clusterId);
      if (clusterId && reply.clusterId && reply.clusterId !== clusterId) {
        throw new Transient(`the node belongs to cluster ${reply.clusterId}, and the session to cluster ${clusterId}`);
      }
      const response = { body: decode(reply, request.accepts), sent, endpoint, clusterId: reply.clusterId, latency: now() - sent };
      request.inspect?.(response, body);
      return response;
    };
    this.addresses.refresh(false);
    const token = this.loginAt(endpoint, clusterId)?.tokenFor(endpoint);
    let login: Login | undefined;
    try {
      return await send(token);
    } catch (error) {
      if (!needsLogin(error)) throw error;
      login = this.loginAt(endpoint, clusterId); // the rejection may be the first response that names the cluster
      if (!login) {
        error.message += "; the cluster needs a login, so pass user and password";
        throw error;
      }
      await login.refresh(endpoint, token, how.signal);
    }
    try {
      return await send(login.tokenFor(endpoint));
    } catch (error) {
      throw needsLogin(error) ? new Transient(error.message) : error; // the shared token was outdated too
    }
  }
}
