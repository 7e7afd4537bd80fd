// Elections with the keys of etcd's `concurrency.Election`. A candidate writes its own key, because
// etcd's Campaign call would delete it whenever its connection closes.

import { abortable } from "../abort.js";
import { RequestError } from "../errors.js";
import { asInt64, asObject, asObjects, type Json } from "../json.js";
import type { WantedTerm } from "../messages.js";
import { labelOf } from "../names.js";
import { base64, entryKey, type Claim } from "./claim.js";
import type { Cluster } from "./cluster.js";
import type { Session } from "./lease.js";
import { hasHeader } from "./responses.js";
import { earlier, later } from "./time.js";
import type { Transport } from "./transport.js";

/** The time between two reads if a watch does not work. nginx, for one, buffers its events by default. */
const POLL_INTERVAL = 1000;
/** The time for which a watch is trusted. Its connection can die silently. */
const WATCH_INTERVAL = 4000;

/** Returns the claim of one term. The options must be valid. */
export function electionClaim({ name, ttlMs = 10_000, value }: WantedTerm): Claim {
  const label = labelOf("term", name);
  const removed = () => new RequestError(`cannot keep waiting for ${label}: the candidate was removed`, "entry_lost");

  async function acquire(transport: Transport, { id: sessionId, clusterId }: Session, signal: AbortSignal) {
    const limit = transport.limit(`acquire ${label}`, signal, Infinity); // the loss of the lease aborts the signal
    const kv = async (method: string, body: object) => {
      const call = { path: `/v3/kv/${method}`, clusterId, body: () => body, accepts: hasHeader };
      return (await transport.call(call, limit, transport.gates.waiters)).body;
    };
    const own = { key: base64(entryKey(name, sessionId)) };
    const entered = await kv("txn", {
      compare: [{ ...own, target: "CREATE", result: "EQUAL", create_revision: 0 }],
      success: [{ request_put: { ...own, value: base64(value), lease: String(BigInt(`0x${sessionId}`)) } }],
      failure: [{ request_range: own }],
    }).catch((error: unknown) => {
      throw error instanceof RequestError && error.message.endsWith("requested lease not found") ? removed() : error;
    });
    const token = entered.succeeded ? revision(entered) : createRevision(asObjects(entered.responses)[0]?.response_range);
    const predecessor = {
      key: base64(`${name}/`),
      range_end: base64(`${name}0`),
      max_create_revision: String(token - 1n),
      sort_target: "CREATE",
      sort_order: "DESCEND",
      limit: 1,
      keys_only: true,
    };
    for (;;) {
      const ahead = await kv("range", predecessor);
      // The order matters: a key that exists after all older ones have gone is the leader's.
      if (token === 0n || createRevision(await kv("range", own)) !== token) throw removed();
      const key = asObjects(ahead.kvs)[0]?.key;
      if (key === undefined) return { entry: { lock_key: name, fencing_token: String(token) }, hasMinimum: false };
      await awaitDeletion(transport.cluster, clusterId, { key, start_revision: String(revision(ahead) + 1n) }, signal);
    }
  }

  return { name, label, ttlMs: Math.ceil(ttlMs), deadline: Infinity, holdAtLeastMs: 0, confirms: false, acquire };
}

function revision(response: Json): bigint {
  return asInt64(asObject(response.header).revision);
}

function createRevision(range: unknown): bigint {
  return asInt64(asObjects(asObject(range).kvs)[0]?.create_revision);
}

/** Returns when a key may have been deleted, and after a few seconds at the latest. */
function awaitDeletion(cluster: Cluster, clusterId: string | undefined, watch: Json, signal: AbortSignal): Promise<undefined> {
  return abortable(signal, (resolve) => {
    const stream = new AbortController();
    let timer: NodeJS.Timeout | undefined;
    const returnAfter = (delay: number) => {
      clearTimeout(timer);
      if (!stream.signal.aborted) timer = setTimeout(() => resolve(undefined), delay);
    };
    const poll = () => returnAfter(later(POLL_INTERVAL));
    const onData = (text: string) => {
      if (text.includes('"events"')) resolve(undefined);
      else if (text.includes('"canceled"')) poll();
      else if (text.includes('"created"')) returnAfter(earlier(WATCH_INTERVAL));
    };
    const endpoint = cluster.preferred;
    const body = { create_request: { ...watch, filters: ["NOPUT"] } };
    const token = cluster.loginAt(endpoint, clusterId)?.tokenFor(endpoint);
    poll();
    endpoint.send({ path: "/v3/watch", body, clusterId, token, fresh: true, signal: stream.signal, onData }).then(poll, poll);
    return () => {
      stream.abort();
      clearTimeout(timer);
    };
  });
}
