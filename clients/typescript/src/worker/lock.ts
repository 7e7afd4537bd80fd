import { NotAcquiredError } from "../errors.js";
import { asObject, asObjects, type Json } from "../json.js";
import type { WantedLock } from "../messages.js";
import { holderName, labelOf } from "../names.js";
import { MAX_DURATION } from "../options.js";
import type { Call } from "./call.js";
import { isGrantOrRefusal, removed, renewalOf, skipsRenewal, type Acquired, type Claim, type Wait } from "./claim.js";
import type { Response } from "./cluster.js";
import { hasCode, isGone } from "./responses.js";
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
  const clientId = holderName();
  const requestId = clientId.slice(-16);

  async function acquire(wait: Wait): Promise<Acquired> {
    const { transport, session, signal, sole, isInitial } = wait;
    const call: Call = {
      path: "/api/v1/locks/acquire",
      clusterId: session.clusterId,
      body: () => {
        if (sole) wait.attempts++;
        return request(wait);
      },
      accepts: (body) => isGrantOrRefusal(body, session),
      blocksUntil: deadline > now() ? deadline : undefined,
      refreshes: true,
      isFarBack: () => transport.crowds.isFarBack(name, call),
      isInitial,
    };
    const limit = transport.limit(`acquire ${label}`, signal, Math.max(deadline, now()) + transport.timeout);
    transport.crowds.join(name, call);
    const response = await outcome(transport, call, limit).finally(() => transport.crowds.leave(name, call));
    const { body } = response;
    if (!body.acquired) throw notAcquired(body);
    const entry = { lock_key: name, client_id: clientId, fencing_token: String(body.fencing_token) };
    return { entry, requestId, renewed: renewalOf(response), hasMinimum: Number(body.hold_at_least_ms) >= holdAtLeastMs };
  }

  /** JSON omits the fields that are undefined. */
  function request({ session, sole }: Wait): object {
    return {
      lock_key: name,
      client_id: clientId,
      request_id: requestId,
      session_id: session.id,
      mode: shared ? "shared" : undefined,
      permits: capacity && permits,
      of: capacity,
      hold_at_least_ms: holdAtLeastMs > 0 ? Math.ceil(holdAtLeastMs) : undefined,
      block_time_ms: Math.max(0, Math.floor(deadline - now())),
      keep_position: true,
      sole_lock: sole || undefined,
      skip_renewal: skipsRenewal(session),
      metadata,
    };
  }

  /** An attempt that times out removes the queue entry, which a concurrent attempt reports as a loss. */
  async function outcome(transport: Transport, call: Call, limit: Limit): Promise<Response> {
    for (let tries = 1; ; tries++) {
      try {
        return await transport.call(call, limit);
      } catch (error) {
        if (!isGone(error)) throw error;
        const mayBeTimeout = !hasCode(error, "session_not_found") && now() >= deadline - EARLY_TIMEOUT;
        if (!mayBeTimeout || tries === MAX_FINAL_TRIES) throw removed(label, error);
      }
    }
  }

  function notAcquired(body: Json): NotAcquiredError {
    const holders = asObjects(body.holders).map(({ client_id: id, key }) => (id === "" ? String(key) : String(id)));
    const count = typeof body.holder_count === "number" ? body.holder_count : holders.length;
    const { client_id: formerId, holder_name: formerName } = asObject(body.former_holder);
    const former = formerId === "" ? formerName : formerId;
    const last = typeof former === "string" ? `its last holder, ${former},` : "its last holder";
    let reason = "earlier requests are queued for it";
    if (holders.length > 0) reason = `it is held by ${holders.slice(0, 3).join(", ")}${count > 3 ? ` and ${count - 3} more` : ""}`;
    else if (body.minimum_hold) reason = `the minimum hold of ${last} has not ended`;
    else if (body.delayed_ms) reason = `the lock delay of ${last} has not ended`;
    return new NotAcquiredError(`${label} was not acquired within ${waitMs} ms: ${reason}`, holders, count);
  }

  return { name, label, ttlMs: Math.ceil(ttlMs), deadline, holdAtLeastMs, confirms: true, reusesSession: holdAtLeastMs === 0, acquire };
}
