// Resolves a client's host names. Lookups share libuv's pool with the application and can stall, so only a name's first one delays a request.

import dns from "node:dns";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";

import { describe } from "../errors.js";
import { Endpoint } from "./endpoint.js";
import { debug } from "./parent.js";
import { now } from "./time.js";

/** A client that sends requests looks its names up this often, and after a failure or a stall more often. */
const REFRESH_INTERVAL = 30_000;
const URGENT_INTERVAL = 1000;

/** The lookups in flight. All clients share them, so a stalled name occupies one thread of the pool. */
const lookups = new Map<string, Promise<string[]>>();

function lookUp(name: string): Promise<string[]> {
  // A name such as localhost often has an IPv6 address at which no node listens.
  const options = { all: true, order: "ipv4first", hints: process.platform === "win32" ? 0 : dns.ADDRCONFIG } as const;
  const lookup =
    lookups.get(name) ??
    dns.promises
      .lookup(name, options)
      .then((found) => [...new Set(found.map(({ address }) => address))])
      .finally(() => lookups.delete(name));
  lookups.set(name, lookup);
  return lookup;
}

/** One URL of the option `endpoints`, with an endpoint for each of its last known addresses. */
export class Host {
  /** Until a lookup has succeeded, this has one endpoint without an address. */
  endpoints: [Endpoint, ...Endpoint[]];
  readonly #name: string;
  readonly #fixed: boolean;
  #lookup: Promise<void> | undefined;
  #lookedUpAt = -Infinity;

  constructor(
    private readonly url: URL,
    private readonly secureContext: SecureContext | undefined,
  ) {
    this.#name = urlToHttpOptions(url).hostname ?? "";
    this.#fixed = isIP(this.#name) !== 0;
    this.endpoints = [this.#endpoint(this.#fixed ? this.#name : undefined)];
  }

  /** Returns when the host has an address. */
  async resolve(): Promise<void> {
    if (this.endpoints[0].address === undefined) await this.#update();
  }

  /** Starts a lookup in the background if the last one is older than `maxAge`. If it fails, the addresses stay. */
  refresh(maxAge: number): void {
    if (this.#fixed || this.#lookup || now() < this.#lookedUpAt + maxAge) return;
    this.#update().catch((error: unknown) => debug(`cannot look up ${this.#name}: ${describe(error)}`));
  }

  #update(): Promise<void> {
    this.#lookup ??= lookUp(this.#name)
      .then((addresses) => this.#adopt(addresses))
      .finally(() => {
        this.#lookup = undefined;
        this.#lookedUpAt = now();
      });
    return this.#lookup;
  }

  /** Keeps the order of the known addresses, so that a resolver's rotation does not disturb a failover's. */
  #adopt(addresses: string[]): void {
    this.endpoints[0].address ??= addresses[0];
    const kept = this.endpoints.filter(({ address }) => address !== undefined && addresses.includes(address));
    const added = addresses.filter((address) => !kept.some((endpoint) => endpoint.address === address));
    const [first, ...others] = [...kept, ...added.map((address) => this.#endpoint(address))];
    if (!first) throw new Error(`${this.#name} has no address`);
    for (const endpoint of this.endpoints) endpoint.retired = !kept.includes(endpoint);
    this.endpoints = [first, ...others];
  }

  #endpoint(address: string | undefined): Endpoint {
    return new Endpoint(this.url, address, this.secureContext, () => this.resolve());
  }
}

/** All endpoints of a client. */
export class Addresses {
  readonly hosts: Host[];

  constructor(urls: string[], secureContext: SecureContext | undefined) {
    this.hosts = urls.map((url) => new Host(new URL(url), secureContext));
  }

  /** Lists each host's first address before any second one, which may belong to the same node. */
  get all(): Endpoint[] {
    return this.hosts
      .flatMap((host) => host.endpoints.map((endpoint, rank) => ({ endpoint, rank })))
      .sort((a, b) => a.rank - b.rank)
      .map(({ endpoint }) => endpoint);
  }

  /** Returns the next endpoint in the rotation, or the first if the given one is not in it. */
  after(endpoint: Endpoint | undefined): Endpoint {
    const { all } = this;
    const next = all[all.findIndex((other) => other === endpoint) + 1] ?? all[0];
    if (!next) throw new TypeError("endpoints must not be empty");
    return next;
  }

  /** Updates the addresses in the background. `urgent` says that a request has failed or stalled. */
  refresh(urgent: boolean): void {
    for (const host of this.hosts) host.refresh(urgent ? URGENT_INTERVAL : REFRESH_INTERVAL);
  }
}
