import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";

import { describe } from "../errors.js";
import { abortable, unlessAborted, type Aborter } from "./aborter.js";
import { Connections } from "./connections.js";
import type { Reply } from "./http.js";

export interface Outgoing {
  path: string;
  /** Without a body, the method is GET. */
  body?: object;
  /** A node of another cluster rejects the request. */
  clusterId?: string | undefined;
  signal: Aborter;
  token?: string | undefined;
  /** Opens a new connection. A long wait would not notice that an idle one has died. */
  fresh?: boolean;
  /** Closes the connection after the response. */
  closes?: boolean;
  /** Whether the response is due promptly. After an abort, the connection then waits for it, and so stays usable. */
  drains?: boolean;
}

/** Sends requests to one address. */
export class Endpoint {
  /** When the newest request was sent that has succeeded here. */
  provenAt = -Infinity;
  /** Whether it has asked for a login. Another endpoint may be a foreign service, and gets no token. */
  wantsToken = false;
  /** Whether its host name no longer has this address. */
  retired = false;
  /** Empty if the URL has an IP address. */
  readonly #servername: string;
  readonly #prefix: string;
  readonly #connections: Connections;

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
    // The certificate must have the URL's host name, although the connection goes to an address.
    const name = (urlToHttpOptions(url).hostname ?? "").replace(/\.$/, "");
    this.#servername = isIP(name) ? "" : name;
    this.#prefix = url.pathname.replace(/\/+$/, "");
    const security = url.protocol === "https:" ? { secureContext, servername: this.#servername } : undefined;
    this.#connections = new Connections(Number(url.port || (security ? 443 : 80)), security);
  }

  get name(): string {
    const resolved = this.#servername && this.address;
    return this.url.origin + this.#prefix + (resolved ? ` (${resolved})` : "");
  }

  send(outgoing: Outgoing): Promise<Reply> {
    const { address } = this;
    const { signal, fresh, closes, drains } = outgoing;
    if (address === undefined) return unlessAborted(signal, this.resolve()).then(() => this.send(outgoing));
    return abortable(signal, (resolve, reject) => {
      const connections = this.#connections;
      const connection = (fresh ? undefined : connections.takeIdle()) ?? connections.dial(address);
      connection.send(this.#format(outgoing), resolve, reject);
      return () => {
        if (closes) connection.close();
        else if (drains) connections.putWhenAnswered(connection);
        else connections.put(connection);
      };
    });
  }

  explain(error: unknown): string {
    // A node that expects TLS closes a plain connection without a response.
    const mayNeedTls = this.url.protocol === "http:" && this.provenAt === -Infinity && /hang up|ECONNRESET/.test(describe(error));
    return `${this.name}: ${describe(error)}${mayNeedTls ? " (if the node uses TLS, set the option tls)" : ""}`;
  }

  /** Closes the connections that have been idle for at least a number of milliseconds. */
  closeIdle(minAge = 0): void {
    this.#connections.closeIdle(minAge);
  }

  /** No header can contain a line break: the login checks its token, and the parser its cluster ID. */
  #format({ path, body, clusterId, token }: Outgoing): string {
    let head = `${body ? "POST" : "GET"} ${this.#prefix}${path} HTTP/1.1\r\nHost: ${this.url.host}\r\n`;
    if (token) head += `Authorization: ${token}\r\n`;
    if (clusterId) head += `Latchkey-Cluster: ${clusterId}\r\n`;
    if (!body) return `${head}\r\n`;
    const json = JSON.stringify(body);
    return `${head}Content-Type: application/json\r\nContent-Length: ${Buffer.byteLength(json)}\r\n\r\n${json}`;
  }
}
