// Elections through the lock API, which gives a candidate the key of etcd's `concurrency.Election`.

import type { WantedTerm } from "../messages.js";
import { labelOf } from "../names.js";
import { FIRST_REFRESH, REFRESH_INTERVAL, type Call } from "./call.js";
import { isGrantOrRefusal, removed, renewalOf, skipsRenewal, type Acquired, type Claim, type Wait } from "./claim.js";
import type { Response } from "./cluster.js";
import { isGone } from "./responses.js";
import { earlier, now } from "./time.js";

/** Returns the claim of one term. The options must be valid. */
export function electionClaim({ name, ttlMs = 10_000, value }: WantedTerm): Claim {
  const label = labelOf("term", name);

  /** A candidate stays queued after a timeout. Its requests can thus follow each other on one connection, and need not overlap. */
  async function acquire(wait: Wait): Promise<Acquired> {
    for (let blockTime = FIRST_REFRESH; ; blockTime = REFRESH_INTERVAL) {
      const response = await campaign(wait, now() + earlier(blockTime));
      if (!response.body.acquired) continue;
      const entry = { lock_key: name, fencing_token: String(response.body.fencing_token) };
      return { entry, requestId: undefined, renewed: renewalOf(response), hasMinimum: false };
    }
  }

  async function campaign({ transport, session, signal }: Wait, blocksUntil: number): Promise<Response> {
    const call: Call = {
      path: "/api/v1/locks/acquire",
      clusterId: session.clusterId,
      body: () => ({
        lock_key: name,
        session_id: session.id,
        candidate_value: value,
        block_time_ms: Math.max(0, Math.floor(blocksUntil - now())),
        skip_renewal: skipsRenewal(session),
      }),
      accepts: (body) => isGrantOrRefusal(body, session),
      blocksUntil,
    };
    try {
      return await transport.call(call, transport.limit(`acquire ${label}`, signal, Infinity)); // the loss of the lease aborts the signal
    } catch (error) {
      throw isGone(error) ? removed(label, error) : error;
    }
  }

  return { name, label, ttlMs: Math.ceil(ttlMs), deadline: Infinity, holdAtLeastMs: 0, confirms: false, reusesSession: false, acquire };
}
