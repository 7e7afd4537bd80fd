// The cluster check of docs/design/cluster-check.md.

import { RequestError } from "../errors.js";
import { Aborter, unlessAborted } from "./aborter.js";
import type { Addresses, Host } from "./addresses.js";
import type { Endpoint } from "./endpoint.js";
import { later, now } from "./time.js";

/** A call waits this long for a survey, plus twice the time that its session's request took. */
const SURVEY_PATIENCE = 250;
const SURVEY_LENGTH = 10_000;
const FIRST_BACKOFF = 250;
const MAX_BACKOFF = 10_000;
/** For how long a silent address keeps its record. */
const RECORD_LIFETIME = 600_000;
/** The least time between two background surveys of an address that has no record. */
const UNKNOWN_INTERVAL = 60_000;

/** Where a session was opened. */
export interface Origin {
  /** Undefined if the node named no cluster. */
  clusterId: string | undefined;
  endpoint: Endpoint;
  /** The time that the request took. */
  latency: number;
}

interface ClusterRecord {
  clusterId: string;
  /** When the first survey began that the address has not responded to. */
  silentSince?: number;
}

/** Decides which cluster a client may acquire in. */
export class Trust {
  /** Invariant: while it is set, no record names another cluster. */
  trusted: string | undefined;
  /** The last trusted cluster: when an address last named it, and whether one of its addresses has since named another. */
  #last: { clusterId: string; namedAt: number; left: boolean } | undefined;
  readonly #records = new WeakMap<Endpoint, ClusterRecord>();
  readonly #askedAt = new WeakMap<Endpoint, number>();
  #survey: Promise<void> | undefined;
  #nextSurvey = 0;
  #backoff = FIRST_BACKOFF;

  constructor(private readonly addresses: Addresses) {}

  /** Records the cluster that a response has named. */
  observe(endpoint: Endpoint, clusterId: string | undefined): void {
    if (clusterId === undefined) return;
    const last = this.#last;
    if (last?.clusterId === clusterId) last.namedAt = now();
    else if (last && last.clusterId === this.clusterOf(endpoint)) last.left = true;
    this.#records.set(endpoint, { clusterId });
    if (clusterId !== this.trusted) this.trusted = undefined;
  }

  clusterOf(endpoint: Endpoint): string | undefined {
    return this.#records.get(endpoint)?.clusterId;
  }

  /** Reports whether the addresses now lead only to other clusters. */
  isReplaced(clusterId: string | undefined): boolean {
    const named = this.addresses.all.flatMap((endpoint) => this.clusterOf(endpoint) ?? []);
    return clusterId !== undefined && named.length > 0 && !named.includes(clusterId);
  }

  /** Throws RequestError unless a session belongs to the trusted cluster. */
  async require(origin: Origin, signal: Aborter): Promise<void> {
    const { clusterId } = origin;
    if (clusterId === undefined) return;
    if (clusterId === this.trusted) {
      this.#askUnknown();
      return;
    }
    if (!this.#survey && now() >= this.#nextSurvey) this.#survey = this.#runSurvey(origin).finally(() => (this.#survey = undefined));
    if (this.#survey) await unlessAborted(signal, this.#survey);

    const clusters = this.#clusters();
    if (!clusters.has(clusterId)) clusters.set(clusterId, [origin.endpoint]);
    if (clusters.size > 1) throw differentClusters(clusters);
    if (clusterId === this.trusted) return;
    this.trusted = clusterId;
    this.#last = { clusterId, namedAt: now(), left: false };
    this.#nextSurvey = 0;
    this.#backoff = FIRST_BACKOFF;
  }

  /** Returns the addresses of each cluster, and drops the records that have expired. */
  #clusters(): Map<string, Endpoint[]> {
    const clusters = new Map<string, Endpoint[]>();
    for (const endpoint of this.addresses.all) {
      const record = this.#records.get(endpoint);
      if (!record) continue;
      if (now() >= (record.silentSince ?? Infinity) + RECORD_LIFETIME) this.#records.delete(endpoint);
      else clusters.set(record.clusterId, [...(clusters.get(record.clusterId) ?? []), endpoint]);
    }
    return clusters;
  }

  /** Returns when all addresses have responded or failed, or the caller's patience has run out. */
  async #runSurvey(origin: Origin): Promise<void> {
    const began = now();
    setTimeout(() => this.#dropReplaced(began), SURVEY_LENGTH).unref();
    const askHost = async (host: Host) => {
      await host.resolve();
      const others = host.endpoints.filter((endpoint) => endpoint !== origin.endpoint);
      await Promise.all(others.map((endpoint) => this.#ask(endpoint)));
    };
    const impatient = Promise.withResolvers<undefined>();
    const timer = setTimeout(() => impatient.resolve(undefined), SURVEY_PATIENCE + 2 * origin.latency);
    await Promise.race([Promise.allSettled(this.addresses.hosts.map(askHost)), impatient.promise]);
    clearTimeout(timer);
    this.#nextSurvey = now() + later(this.#backoff);
    this.#backoff = Math.min(2 * this.#backoff, MAX_BACKOFF);
  }

  /** Follows a restore, although some nodes of the old cluster never respond again. */
  #dropReplaced(surveyBegan: number): void {
    const last = this.#last;
    if (!last?.left || last.namedAt >= surveyBegan) return;
    for (const endpoint of this.addresses.all) {
      if (this.clusterOf(endpoint) === last.clusterId) this.#records.delete(endpoint);
    }
  }

  #askUnknown(): void {
    for (const host of this.addresses.hosts) {
      for (const endpoint of host.endpoints) {
        if (this.#records.has(endpoint) || now() < (this.#askedAt.get(endpoint) ?? -Infinity) + UNKNOWN_INTERVAL) continue;
        void this.#ask(endpoint);
      }
    }
  }

  async #ask(endpoint: Endpoint): Promise<void> {
    const record = this.#records.get(endpoint);
    if (record) record.silentSince ??= now();
    this.#askedAt.set(endpoint, now());
    const signal = new Aborter();
    const timeout = setTimeout(() => signal.abort(), SURVEY_LENGTH).unref();
    const reply = await endpoint.send({ path: "/version", fresh: true, closes: true, signal }).catch(() => undefined);
    clearTimeout(timeout);
    this.observe(endpoint, reply?.clusterId);
  }
}

function differentClusters(clusters: Map<string, Endpoint[]>): RequestError {
  const lists = [...clusters].map(([id, endpoints]) => `cluster ${id} has ${endpoints.map(({ name }) => name).join(", ")}`);
  return new RequestError(`the endpoints belong to different clusters: ${lists.join("; ")}; list the nodes of only one`, "wrong_cluster");
}
