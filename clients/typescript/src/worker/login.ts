import type { Aborter } from "./aborter.js";
import type { CredentialSource } from "./credentials.js";
import type { Endpoint } from "./endpoint.js";
import { decode, needsLogin, Transient } from "./responses.js";
import { later, now } from "./time.js";

/** A login without a response may be repeated after this time, at first. Each costs the server a password hash. */
const REPEAT_INTERVAL = 2000;
const MAX_REPEAT_INTERVAL = 8000;
/** A rejection also answers the requests that need a login within this time. */
const REJECTION_PAUSE = 500;

/** A client's logins. Each cluster has its own, so that an endpoint of another cannot replace a holder's token. */
export class Logins {
  readonly #byCluster = new Map<string | undefined, Login>();

  constructor(private readonly credentials: CredentialSource) {}

  get hasWorked(): boolean {
    return this.#byCluster.values().some((login) => login.hasWorked);
  }

  of(clusterId: string | undefined): Login {
    const login = this.#byCluster.get(clusterId) ?? new Login(this.credentials, clusterId);
    this.#byCluster.set(clusterId, login);
    return login;
  }
}

/** The login that a client's requests to one cluster share. */
export class Login {
  #token: string | undefined;
  #shared: Promise<void> | undefined;
  #sharedUntil = 0;
  #interval = REPEAT_INTERVAL;

  constructor(
    private readonly credentials: CredentialSource,
    private readonly clusterId: string | undefined,
  ) {}

  get hasWorked(): boolean {
    return this.#token !== undefined;
  }

  tokenFor(endpoint: Endpoint): string | undefined {
    return endpoint.wantsToken ? this.#token : undefined;
  }

  /** Replaces a token that an endpoint has rejected, unless another request has already done so. */
  async refresh(endpoint: Endpoint, rejected: string | undefined, signal: Aborter): Promise<void> {
    endpoint.wantsToken = true;
    if (this.#token !== undefined && this.#token !== rejected) return;
    if (now() >= this.#sharedUntil) {
      this.#sharedUntil = now() + later(this.#interval);
      this.#interval = Math.min(2 * this.#interval, MAX_REPEAT_INTERVAL);
      const login = this.#logIn(endpoint, signal);
      const settle = (error: unknown) => {
        if (this.#shared !== login) return;
        this.#sharedUntil = needsLogin(error) ? now() + later(REJECTION_PAUSE) : 0;
        this.#interval = REPEAT_INTERVAL;
      };
      login.then(settle, settle);
      this.#shared = login;
    }
    await this.#shared;
  }

  async #logIn(endpoint: Endpoint, signal: Aborter): Promise<void> {
    const credentials = await this.credentials.get(signal);
    const body = { name: credentials.user, password: credentials.password };
    const reply = await endpoint.send({ path: "/v3/auth/authenticate", body, clusterId: this.clusterId, signal });
    if (reply.text.includes("authentication is not enabled")) throw new Transient("authentication was just disabled");
    const { token } = decode(reply, (response) => typeof response.token === "string" && /^[!-~]+$/.test(response.token));
    this.#token = String(token);
  }
}
