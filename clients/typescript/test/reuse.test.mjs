import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "latchkey-client";

import { eventually, latch, OUTAGE, Server, unlessStalled } from "./server.mjs";

const server = await Server.start(["--initial-splits=m"]);
const ttlMs = 120_000;
const never = () => assert.fail("the function ran");
const nothing = () => undefined;
const WARM = ["acquire", "release"];
const COLD = ["sessions", ...WARM];

/** Returns a client with one idle session, that session's acquire, and a proxy that has recorded nothing else. */
async function warmClient(name, options) {
  const proxy = await server.recorder();
  const client = new Client({ endpoints: proxy.endpoints, ...options });
  const lock = (lockOptions, work = nothing) => client.withLock(name, { ttlMs, ...lockOptions }, work);
  await lock();
  const [first] = proxy.sent("acquire");
  assert.deepEqual(proxy.take(), COLD);
  return { proxy, client, lock, first };
}

/** Declares a test that starts with a warm client. */
function warmTest(title, run, options) {
  test(title, () => unlessStalled(async (name) => run({ name, ...(await warmClient(name, options)) })));
}

/** Returns an interceptor that executes the first request of a call, and loses its response. */
function losesFirst(name) {
  let lost = false;
  return async ({ call, forward }) => {
    if (call !== name || lost) return undefined;
    lost = true;
    await forward();
    return OUTAGE;
  };
}

warmTest("every kind of free lock takes two requests, also if its function throws", async ({ proxy, lock, first, name }) => {
  for (const options of [{}, { waitMs: 0 }, { shared: true }, { capacity: 3, permits: 2 }]) {
    await lock(options);
    await assert.rejects(lock(options, JSON.parse), SyntaxError);
    assert.ok(proxy.sent("acquire").every((body) => body.sole_lock && body.session_id === first.session_id));
    assert.deepEqual(proxy.take(), [...WARM, ...WARM]);
  }
  assert.ok(await server.isFree(name));
});

warmTest("a session serves only its TTL and shard", async ({ proxy, client, lock }) => {
  for (const calls of [COLD, WARM]) {
    await lock({ ttlMs: ttlMs / 2 });
    await client.withLock("z", { ttlMs }, nothing);
    await lock();
    assert.deepEqual(proxy.take(), [...calls, ...calls, ...WARM]);
  }
});

warmTest("concurrent holders have their own sessions, and a refusal keeps one", async ({ proxy, lock }) => {
  await lock({ shared: true }, async () => {
    await assert.rejects(lock({ waitMs: 0 }, never), { name: "NotAcquiredError" });
    await lock({ shared: true });
  });
  const [outer, refused, inner] = proxy.sent("acquire").map((body) => body.session_id);
  assert.ok(outer !== inner && refused === inner);
  assert.deepEqual(proxy.take(), ["acquire", "sessions", "acquire", ...WARM, "release"]);
});

warmTest("a minimum hold, an election and a long TTL use sessions that they close", async ({ proxy, client, lock, name }) => {
  await lock({ holdAtLeastMs: 1 });
  await client.lead(`${name}-leader`, { ttlMs }, nothing);
  await client.withLock(`${name}-long`, { ttlMs: 3600_000 }, nothing);
  assert.ok(proxy.sent("acquire").every((body) => !body.sole_lock));
  assert.deepEqual(proxy.take(), Array(3).fill(["sessions", "acquire", "close"]).flat());
});

warmTest("a reused session gives the whole TTL, and is dropped after 40% of it", async ({ proxy, lock }) => {
  suspend(0.3 * ttlMs);
  await lock({}, () => suspend(0.9 * ttlMs));
  assert.deepEqual(proxy.take(), WARM);
  await lock();
  suspend(0.4 * ttlMs);
  await lock();
  assert.deepEqual(proxy.take(), [...COLD, ...COLD]);
});

warmTest("a grant that reports no renewal does not extend the lease", async ({ proxy, lock }) => {
  proxy.intercept = ({ call, body, forward }) => {
    if (call === "acquire") return forward(JSON.stringify({ ...body, skip_renewal: true }));
    return call === "renew" ? OUTAGE : undefined;
  };
  suspend(0.3 * ttlMs);
  await assert.rejects(lock({}, () => suspend(0.7 * ttlMs)), { reason: "expired" });
});

warmTest("a call replaces an idle session that has ended", async ({ proxy, lock, first }) => {
  await server.call("/api/v1/sessions/close", { session_id: first.session_id });
  await lock({ waitMs: 0 });
  assert.deepEqual(proxy.take(), ["acquire", ...COLD]);
});

warmTest("a call closes a session that a late acquire has made busy, and its replacement", async ({ proxy, lock, first, name }) => {
  await server.call("/api/v1/locks/acquire", first);
  await lock({ waitMs: 0 });
  assert.deepEqual(proxy.sent("acquire").map((body) => body.sole_lock), [true, undefined]);
  assert.deepEqual(proxy.take(), ["acquire", "close", "sessions", "acquire", "close"]);
  assert.ok(await server.isFree(name));
});

for (const [retried, calls] of Object.entries({ acquire: ["acquire", ...WARM], release: [...WARM, "release"] })) {
  warmTest(`a retried ${retried} reports no loss, and closes the session`, async ({ proxy, lock }) => {
    proxy.intercept = losesFirst(retried);
    await lock();
    await lock();
    assert.deepEqual(proxy.take(), [...calls, "close", ...COLD]);
  });
}

warmTest("the release reports a force-release and a revoked lease", async ({ proxy, lock, name }) => {
  proxy.intercept = losesFirst("release");
  await assert.rejects(lock({}, ({ token }) => server.forceRelease(name, token)), { reason: "taken" });
  const revoke = () => server.call("/api/v1/sessions/close", { session_id: proxy.sent("acquire").at(-1).session_id });
  await assert.rejects(lock({}, revoke), { reason: "taken" });
});

warmTest("an aborted wait closes its session", async ({ proxy, lock, name }) => {
  const caller = new AbortController();
  await new Client({ endpoints: server.address }).withLock(name, { ttlMs }, async () => {
    const waiter = lock({ signal: caller.signal }, never);
    await server.awaitWaiters(name, 1);
    caller.abort();
    await assert.rejects(waiter, { name: "AbortError" });
    await server.awaitWaiters(name, 0);
  });
  await lock();
  assert.deepEqual(proxy.take(), ["acquire", "close", ...COLD]);
});

warmTest(
  "an outage fails a wait on a reused session after the request timeout, long before its lease ends",
  async ({ proxy, lock }) => {
    proxy.intercept = () => OUTAGE;
    await assert.rejects(lock({}, never), { name: "UnavailableError", message: /^cannot acquire lock .* within .*no leader/ });
  },
  { requestTimeoutMs: 1500 },
);

test("a call whose idle session is from a replaced cluster opens another", async () => {
  const proxy = await server.recorder();
  const client = new Client({ endpoints: proxy.endpoints });
  const lock = () => client.withLock("restored", { ttlMs: 600_000, signal: AbortSignal.timeout(60_000) }, nothing);
  const inCluster = (id, response) => ({ ...response, headers: { "latchkey-cluster": id } });
  proxy.intercept = async ({ forward }) => inCluster("1", await forward());
  await lock();
  const [{ session_id: old }] = proxy.sent("acquire");
  proxy.intercept = async ({ body, forward }) => inCluster("2", body.session_id === old ? OUTAGE : await forward());
  await lock();
});

test("closing the session lifts a minimum hold after an outage, and the next call waits for that", async () => {
  const proxy = await server.recorder();
  const client = new Client({ endpoints: proxy.endpoints });
  const caller = new AbortController();
  const recovered = latch();
  proxy.intercept = async ({ call, forward }) => {
    if (call === "close") await recovered;
    if (call !== "acquire" || caller.signal.aborted) return undefined;
    await forward();
    caller.abort();
    return OUTAGE;
  };
  const options = { ttlMs, waitMs: 0, holdAtLeastMs: 600_000 };
  const failed = assert.rejects(client.withLock("lifted", { ...options, signal: caller.signal }, never), { name: "AbortError" });
  await eventually(() => proxy.sent("close").length > 0);
  const next = client.withLock("lifted", options, () => "ran");
  recovered.resolve();
  await failed;
  assert.equal(await next, "ran");
  assert.deepEqual(proxy.sent("close")[0].lift, [{ lock_key: "lifted" }]);
  assert.equal(proxy.sent("close").at(-1).lift, undefined);
});

test("a candidate keeps its position and its connection from one request to the next", () =>
  unlessStalled(async (name) => {
    const proxy = await server.recorder();
    proxy.intercept = ({ call, body, forward }) => (call === "acquire" ? forward(JSON.stringify({ ...body, block_time_ms: 20 })) : undefined);
    let leading;
    const queued = await new Client({ endpoints: server.address }).lead(name, { ttlMs }, async () => {
      leading = new Client({ endpoints: proxy.endpoints }).lead(name, { ttlMs, value: "" }, ({ token }) => token);
      await server.awaitWaiters(name, 1);
      const [waiter] = (await server.queue(name)).waiters;
      await eventually(() => proxy.sent("acquire").length > 3);
      return BigInt(waiter.fencing_token);
    });
    assert.equal(await leading, queued);
    assert.equal(new Set(proxy.requests.map(({ port }) => port)).size, 1);
  }));
