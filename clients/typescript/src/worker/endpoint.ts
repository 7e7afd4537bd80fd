import http from "node:http";
import https from "node:https";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";

import { abortable, unlessAborted } from "../abort.js";
import { describe } from "../errors.js";

/** Idle connections close after this time, so a client that is dropped leaks none. */
const IDLE_TIMEOUT = 30_000;
/** In characters. It leaves room for a list of several thousand holders with their metadata. */
const MAX_RESPONSE = 32 << 20;
const CLUSTER_HEADER = "latchkey-cluster";

export interface Outgoing {
  path: string;
  /** Without a body, the method is GET. */
  body?: object;
  /** A node of another cluster rejects the request. */
  clusterId?: string | undefined;
  signal: AbortSignal;
  token?: string | undefined;
  /** Uses a connection of its own. A long wait would not notice that an idle one has died. */
  fresh?: boolean;
  /** Receives the body so far, whenever it grows. */
  onData?: (text: string) => void;
}

/** An HTTP response that may not be Latchkey's. */
export interface Reply {
  status: number;
  text: string;
  retryAfterMs: number;
  clusterId: string | undefined;
}

/** The connections to one address. */
export class Endpoint {
  /** When the newest request was sent that has succeeded here. */
  provenAt = -Infinity;
  /** Whether it has asked for a login. Another endpoint may be a foreign service, and gets no token. */
  wantsToken = false;
  /** Whether its host name no longer has this address. */
  retired = false;
  readonly #target: https.RequestOptions;
  readonly #prefix: string;
  readonly #pooled: http.Agent;
  readonly #fresh: http.Agent;

  /**
   * @param address The IP address, if it is known.
   * @param resolve Returns when `address` is set.
   */
  constructor(
    readonly url: URL,
    public address: string | undefined,
    secureContext: SecureContext | undefined,
    private readonly resolve: () => Promise<void>,
  ) {
    const { protocol, hostname, port } = urlToHttpOptions(url);
    const Agent = protocol === "https:" ? https.Agent : http.Agent;
    // The certificate must have the URL's host name, although the connection goes to an address.
    const name = (hostname ?? "").replace(/\.$/, "");
    this.#target = { protocol, port, servername: isIP(name) ? "" : name };
    this.#prefix = url.pathname.replace(/\/+$/, "");
    const tls: https.AgentOptions = { secureContext };
    this.#pooled = new Agent({ ...tls, keepAlive: true, timeout: IDLE_TIMEOUT });
    this.#fresh = new Agent(tls);
  }

  get name(): string {
    const resolved = this.#target.servername && this.address;
    return this.url.origin + this.#prefix + (resolved ? ` (${resolved})` : "");
  }

  async send({ path, body, clusterId, signal, token, fresh, onData }: Outgoing): Promise<Reply> {
    if (this.address === undefined) await unlessAborted(signal, this.resolve());
    return abortable(signal, (resolve, reject) => {
      const request = http.request({
        ...this.#target,
        hostname: this.address,
        method: body ? "POST" : "GET",
        path: this.#prefix + path,
        agent: fresh ? this.#fresh : this.#pooled,
        headers: {
          host: this.url.host,
          ...(body && { "content-type": "application/json" }),
          ...(token && { authorization: token }),
          ...(clusterId && { [CLUSTER_HEADER]: clusterId }),
        },
      });
      let complete = false;
      request.on("error", reject);
      request.on("response", (response) => {
        let text = "";
        response.setEncoding("utf8");
        response.on("error", reject);
        response.on("data", (chunk: string) => {
          text += chunk;
          if (text.length > MAX_RESPONSE) reject(new Error("the response is too large"));
          onData?.(text);
        });
        response.on("end", () => {
          complete = true;
          const retryAfterMs = Number(response.headers["retry-after"]) * 1000 || 0;
          const named = response.headers[CLUSTER_HEADER];
          resolve({ status: response.statusCode ?? 0, text, retryAfterMs, clusterId: named ? String(named) : undefined });
        });
      });
      request.end(body && JSON.stringify(body));
      return () => complete || request.destroy();
    });
  }

  explain(error: unknown): string {
    // A node that expects TLS closes a plain connection without a response.
    const mayNeedTls = this.#target.protocol === "http:" && this.provenAt === -Infinity && /hang up|ECONNRESET/.test(describe(error));
    return `${this.name}: ${describe(error)}${mayNeedTls ? " (if the node uses TLS, set the option tls)" : ""}`;
  }

  closeIdle(): void {
    for (const socket of Object.values(this.#pooled.freeSockets).flat()) socket?.destroy();
  }
}
