import { NotAcquiredError, RequestError } from "../errors.js";
import { asInt64, asObjects, type Json } from "../json.js";
import type { WantedLock } from "../messages.js";
import { holderName, labelOf } from "../names.js";
import { MAX_DURATION } from "../options.js";
import type { Call } from "./call.js";
import type { Claim } from "./claim.js";
import type { Session } from "./lease.js";
import { isGone } from "./responses.js";
import { now, type Limit } from "./time.js";
import type { Transport } from "./transport.js";

/** Through rounding and clock drift, the server can time out this long before the client. */
const EARLY_TIMEOUT = 50;
const MAX_FINAL_TRIES = 4;

/** Returns the claim of a lock. The options must be valid. */
export function lockClaim(wanted: WantedLock): Claim {
  const { name, ttlMs = 10_000, waitMs = Infinity, holdAtLeastMs = 0, shared, capacity, permits = 1, metadata } = wanted;
  const label = labelOf("lock", name);
  const deadline = now() + Math.min(waitMs, MAX_DURATION);
  const holder = { lock_key: name, client_id: holderName() };
  const request = {
    ...holder,
    ...(capacity === undefined ? { mode: shared ? "shared" : "exclusive" } : { permits, of: capacity }),
    ...(holdAtLeastMs > 0 && { hold_at_least_ms: Math.ceil(holdAtLeastMs) }),
    request_id: holder.client_id.slice(-16),
    keep_position: true,
    metadata,
  };

  async function acquire(transport: Transport, { id: sessionId, clusterId }: Session, signal: AbortSignal) {
    const call: Call = {
      path: "/api/v1/locks/acquire",
      clusterId,
      body: () => ({ ...request, session_id: sessionId, block_time_ms: Math.max(0, Math.floor(deadline - now())) }),
      accepts: (body) =>
        body.acquired === true
          ? body.session_id === sessionId && asInt64(body.fencing_token) > 0n
          : body.acquired === false && body.error_code === "not_acquired",
      ...(deadline > now() && { blocksUntil: deadline }),
    };
    const limit = transport.limit(`acquire ${label}`, signal, Math.max(deadline, now()) + transport.timeout);
    const body = await outcome(transport, call, limit);
    if (!body.acquired) throw notAcquired(body);
    const entry = { ...holder, fencing_token: String(body.fencing_token) };
    return { entry, hasMinimum: Number(body.hold_at_least_ms) >= holdAtLeastMs };
  }

  /** An attempt that times out removes the queue entry, which a concurrent attempt reports as a loss. */
  async function outcome(transport: Transport, call: Call, limit: Limit): Promise<Json> {
    for (let tries = 1; ; tries++) {
      try {
        return (await transport.call(call, limit)).body;
      } catch (error) {
        if (!isGone(error)) throw error;
        if (now() < deadline - EARLY_TIMEOUT || tries === MAX_FINAL_TRIES) {
          throw new RequestError(`cannot keep waiting for ${label}: ${error.message}`, error.code);
        }
      }
    }
  }

  function notAcquired(body: Json): NotAcquiredError {
    const holders = asObjects(body.holders).map(({ client_id: id, key }) => (id === "" ? String(key) : String(id)));
    const count = typeof body.holder_count === "number" ? body.holder_count : holders.length;
    let reason = "earlier requests are queued for it";
    if (holders.length > 0) reason = `it is held by ${holders.slice(0, 3).join(", ")}${count > 3 ? ` and ${count - 3} more` : ""}`;
    else if (body.minimum_hold) reason = "the minimum hold of its last holder has not ended";
    else if (body.delayed_ms) reason = "the lock delay of its last holder has not ended";
    return new NotAcquiredError(`${label} was not acquired within ${waitMs} ms: ${reason}`, holders, count);
  }

  return { name, label, ttlMs: Math.ceil(ttlMs), deadline, holdAtLeastMs, confirms: true, acquire };
}
