import http from "node:http";
import https from "node:https";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";

import { describe } from "./errors.js";
import { abortable } from "./time.js";

/** Idle connections close after this time, so a client that is dropped leaks none. */
const IDLE_TIMEOUT = 30_000;
/** In characters. It leaves room for a list of several thousand holders with their metadata. */
const MAX_RESPONSE = 32 << 20;

export interface Post {
  path: string;
  body: object;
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
}

/** The connections to one address. Node's agent does not let idle ones keep the process alive. */
export class Endpoint {
  /** When the newest request was sent that has succeeded here. */
  provenAt = -Infinity;
  /** Whether it has asked for a login. Another endpoint may be a foreign service, and gets no token. */
  wantsToken = false;
  readonly name: string;
  readonly #target: http.RequestOptions;
  readonly #prefix: string;
  readonly #pooled: http.Agent;
  readonly #fresh: http.Agent;

  constructor(url: URL, secureContext: SecureContext | undefined) {
    const { protocol, hostname, port } = urlToHttpOptions(url);
    const Agent = protocol === "https:" ? https.Agent : http.Agent;
    this.#target = { protocol, hostname, port, method: "POST" };
    this.#prefix = url.pathname.replace(/\/+$/, "");
    const tls: https.AgentOptions = { secureContext };
    this.#pooled = new Agent({ ...tls, keepAlive: true, timeout: IDLE_TIMEOUT });
    this.#fresh = new Agent(tls);
    this.name = url.origin + this.#prefix;
  }

  post({ path, body, signal, token, fresh, onData }: Post): Promise<Reply> {
    return abortable(signal, (resolve, reject) => {
      const request = http.request({
        ...this.#target,
        path: this.#prefix + path,
        agent: fresh ? this.#fresh : this.#pooled,
        headers: { "content-type": "application/json", ...(token && { authorization: token }) },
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
          resolve({ status: response.statusCode ?? 0, text, retryAfterMs });
        });
      });
      request.end(JSON.stringify(body));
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
