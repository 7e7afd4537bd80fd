import type { Endpoint } from "./endpoint.js";
import { PermissionDeniedError } from "./errors.js";
import { asObject, decode, needsLogin, Transient } from "./responses.js";
import { abortable, later, now } from "./time.js";
import type { ClientOptions, Credentials } from "./types.js";

/** A login without a response may be repeated after this time, at first. Each costs the server a password hash. */
const REPEAT_INTERVAL = 2000;
const MAX_REPEAT_INTERVAL = 8000;
/** A rejection also answers the requests that need a login within this time. */
const REJECTION_PAUSE = 500;
/** If the callback takes longer, its previous result stands in. */
const CALLBACK_PATIENCE = 500;

/** The login that a client's requests share. Private fields keep the secrets out of `console.log`. */
export class Login {
  readonly #source: NonNullable<ClientOptions["credentials"]>;
  #latest: Credentials | undefined;
  #token: string | undefined;
  #shared: Promise<void> | undefined;
  #sharedUntil = 0;
  #interval = REPEAT_INTERVAL;

  constructor(source: NonNullable<ClientOptions["credentials"]>) {
    this.#source = source;
  }

  get hasWorked(): boolean {
    return this.#token !== undefined;
  }

  tokenFor(endpoint: Endpoint): string | undefined {
    return endpoint.wantsToken ? this.#token : undefined;
  }

  /** Replaces a token that an endpoint has rejected, unless another request has already done so. */
  async refresh(endpoint: Endpoint, rejected: string | undefined, signal: AbortSignal): Promise<void> {
    endpoint.wantsToken = true;
    if (this.#token !== rejected) return;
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

  async #logIn(endpoint: Endpoint, signal: AbortSignal): Promise<void> {
    const credentials = await this.#credentials(signal);
    const body = { name: credentials.user, password: credentials.password };
    const reply = await endpoint.post({ path: "/v3/auth/authenticate", body, signal });
    if (reply.text.includes("authentication is not enabled")) throw new Transient("authentication was just disabled");
    const { token } = decode(reply, (response) => typeof response.token === "string" && /^[!-~]+$/.test(response.token));
    this.#token = String(token);
  }

  #credentials(signal: AbortSignal): Promise<Credentials> {
    const previous = this.#latest;
    return abortable(signal, (resolve, reject) => {
      this.#callSource().then(resolve, previous ? () => resolve(previous) : reject);
      const timer = previous && setTimeout(resolve, CALLBACK_PATIENCE, previous);
      return () => clearTimeout(timer);
    });
  }

  async #callSource(): Promise<Credentials> {
    let problem = "must return { user, password } with two strings";
    try {
      const { user, password } = asObject(await this.#source());
      if (typeof user === "string" && typeof password === "string") {
        this.#latest = { user, password };
        return this.#latest;
      }
    } catch (error) {
      // The message could quote the secret, as that of JSON.parse does.
      const { code, name } = asObject(error);
      problem = `threw ${[code, name].find((text) => typeof text === "string") ?? "an error"}`;
    }
    throw new PermissionDeniedError(`the credentials callback ${problem}`, "unauthenticated");
  }
}
