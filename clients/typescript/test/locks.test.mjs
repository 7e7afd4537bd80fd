import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { hostname } from "node:os";
import { test } from "node:test";

import { Client, LockLostError, NestedCallError } from "latchkey-client";

import { eventually, freeAddress, latch, OUTAGE, Server } from "./server.mjs";

const server = await Server.start();
const client = new Client({ endpoints: server.address, requestTimeoutMs: 60_000 });
const ttlMs = 120_000;
const never = () => assert.fail("the function ran");
const tryLock = (name, options) => client.withLock(name, { ttlMs, waitMs: 0, ...options }, () => "ran");
const base64 = (text) => Buffer.from(text).toString("base64");

test("a holder is named, excludes others, and releases after an error", async () => {
  const failure = new Error("from the work");
  let kept;
  const work = async ({ token, signal }) => {
    kept = signal;
    const [holder] = (await server.queue("named")).holders;
    assert.match(holder.client_id, new RegExp(`^${hostname()}:${process.pid}:[0-9a-f]{16}$`));
    assert.deepEqual([BigInt(holder.fencing_token), holder.metadata], [token, 'Zoë "fencing_token":1']);
    await assert.rejects(tryLock("named"), { name: "NotAcquiredError", holders: [holder.client_id] });
    throw failure;
  };
  await assert.rejects(client.withLock("named", { ttlMs, metadata: 'Zoë "fencing_token":1' }, work), (error) => error === failure);
  assert.ok(kept.aborted);
  assert.ok(await server.isFree("named"));
});

test("a refusal counts many holders", async () => {
  const refused = () => assert.rejects(tryLock("many"), { message: / and 9 more$/, holderCount: 12 });
  const share = (left) => (left === 0 ? refused() : client.withLock("many", { ttlMs, shared: true }, () => share(left - 1)));
  await share(12);
});

test("shared holders and permits", async () => {
  await client.withLock("shared", { ttlMs, shared: true }, async () => {
    assert.equal(await tryLock("shared", { shared: true }), "ran");
    await assert.rejects(tryLock("shared"), { name: "NotAcquiredError" });
  });
  await client.withLock("permits", { ttlMs, capacity: 3, permits: 2 }, async () => {
    assert.equal(await tryLock("permits", { capacity: 3 }), "ran");
    await assert.rejects(tryLock("permits", { capacity: 3, permits: 2 }), { name: "NotAcquiredError" });
  });
});

test("etcd's lock and withLock exclude each other", async () => {
  const { ID: lease } = await server.call("/v3/lease/grant", { TTL: 600 });
  let locked;
  await client.withLock("etcd", { ttlMs }, async () => {
    locked = server.call("/v3/lock/lock", { name: base64("etcd"), lease });
    await server.awaitWaiters("etcd", 1);
  });
  const { key } = await locked;
  await assert.rejects(tryLock("etcd"), { holders: [Buffer.from(key, "base64").toString()] });
});

test("a force-release fails the result before any renewal has found it", async () => {
  const call = client.withLock("forced", { ttlMs }, ({ token }) => server.forceRelease("forced", token));
  await assert.rejects(call, { name: "LockLostError", reason: "taken" });
});

test("a waiter that is removed fails without running", async () => {
  await client.withLock("removed", { ttlMs }, async () => {
    const failed = assert.rejects(client.withLock("removed", { ttlMs }, never), { name: "RequestError", code: "entry_lost" });
    await server.awaitWaiters("removed", 1);
    await server.forceRelease("removed", (await server.queue("removed")).waiters[0].fencing_token);
    await failed;
  });
});

for (const [how, look] of Object.entries({
  "the result": () => undefined,
  aborted: (signal) => assert.ok(signal.aborted),
  reason: (signal) => assert.equal(signal.reason.reason, "expired"),
  throwIfAborted: (signal) => assert.throws(() => signal.throwIfAborted(), LockLostError),
  "the abort event": (signal) => once(signal, "abort"),
})) {
  test(`${how} reports a suspend of 96% of the TTL`, async () => {
    const call = client.withLock("suspended", { ttlMs }, ({ signal }) => {
      suspend(0.96 * ttlMs);
      return look(signal);
    });
    await assert.rejects(call, (error) => {
      assert.deepEqual([error.reason, error.cause], ["expired", undefined]);
      return /the process was paused/.test(error.message);
    });
  });
}

test("a lost lock is not released while its function runs, and keeps that function's error", async () => {
  const cause = new Error("from the work");
  const call = client.withLock("lingering", { ttlMs }, async ({ signal }) => {
    suspend(ttlMs);
    assert.ok(signal.aborted);
    await assert.rejects(tryLock("lingering", { waitMs: 200 }), { name: "NotAcquiredError" });
    throw cause;
  });
  await assert.rejects(call, { reason: "expired", cause });
});

test("a grant that arrives after a suspend does not start the function, and leaves no minimum hold", async () => {
  const endpoints = await server.proxy(async ({ path, forward }) => {
    const response = await forward();
    if (path.endsWith("/acquire")) suspend(ttlMs);
    return response;
  });
  const call = new Client({ endpoints }).withLock("late", { ttlMs, holdAtLeastMs: 600_000 }, never);
  await assert.rejects(call, { name: "UnavailableError" });
  await eventually(() => server.isFree("late"));
});

test("an outage at the end leaves the result unconfirmed, and the release is retried", async () => {
  let down = false;
  const endpoints = await server.proxy(() => (down ? OUTAGE : undefined));
  const call = new Client({ endpoints, requestTimeoutMs: 3000 }).withLock("outage", { ttlMs }, () => (down = true));
  await assert.rejects(call, { reason: "unconfirmed", message: /no leader/ });
  assert.ok(!(await server.isFree("outage")));
  down = false;
  await eventually(() => server.isFree("outage"));
});

test("a refusal names the last holder of a minimum hold", async () => {
  await tryLock("former", { holdAtLeastMs: 600_000 });
  await assert.rejects(tryLock("former"), { message: new RegExp(`minimum hold of its last holder, .*:${process.pid}:`) });
});

test("a candidate with an empty value gets the name of its process", async () => {
  const inspect = async () => (await fetch(`http://${server.address}/api/v1/locks/unnamed?details=true`)).json();
  const { holders } = await client.lead("unnamed", { value: "" }, inspect);
  assert.match(holders[0].value, new RegExp(`:${process.pid}:`));
});

test("the client keeps a minimum hold that the server has not confirmed", async () => {
  const endpoints = await server.proxy(({ body, forward }) => forward(body.replace(/"hold_at_least_ms":\d+,/, "")));
  const grantedAt = await new Client({ endpoints }).withLock("minimum", { ttlMs, holdAtLeastMs: 500 }, () => performance.now());
  assert.ok(performance.now() - grantedAt > 450);
});

test("a token above 2^53 keeps all its digits", async () => {
  const large = 2n ** 62n + 1n;
  let real;
  const endpoints = await server.proxy(async ({ body, forward }) => {
    const { status, text } = await forward(body.replace(large, real));
    real ??= /"fencing_token":(\d+)/.exec(text)?.[1];
    return { status, text: text.replace(`"fencing_token":${real}`, `"fencing_token":${large}`) };
  });
  assert.equal(await new Client({ endpoints }).withLock("large", { ttlMs }, ({ token }) => token), large);
});

test("an abort ends a wait with its reason, and passes on the result of running work", async () => {
  const caller = new AbortController();
  const options = { ttlMs, signal: caller.signal };
  const reason = new Error("shutting down");
  const result = await client.withLock("aborted", options, async ({ signal }) => {
    const waiter = client.withLock("aborted", options, never);
    await server.awaitWaiters("aborted", 1);
    caller.abort(reason);
    await assert.rejects(waiter, (error) => error === reason);
    assert.equal(signal.reason, reason);
    const { holders, waiters } = await server.queue("aborted");
    return [holders.length, waiters.length];
  });
  assert.deepEqual(result, [1, 0]);
  await assert.rejects(client.withLock("aborted", options, never), (error) => error === reason);
});

test("calls share one listener on the caller's signal, and the last removes it", async () => {
  const { signal } = new AbortController();
  const listeners = () => getEventListeners(signal, "abort").length;
  const nested = () => client.lead("listener/inner", { ttlMs, signal }, listeners);
  for (let round = 0; round < 2; round++) {
    assert.equal(await client.withLock("listener/outer", { ttlMs, signal }, nested), 1);
    assert.equal(listeners(), 0);
  }
});

test("a result whose body would run after the release is refused", async () => {
  function* rows() {
    yield never();
  }
  async function* pages() {
    yield never();
  }
  for (const work of [() => rows(), () => pages(), async () => pages(), () => rows().map(String)]) {
    for (const method of ["withLock", "lead"]) {
      await assert.rejects(client[method]("lazy", { ttlMs }, work), { name: "TypeError", message: /"lazy" returned a generator/ });
    }
  }
  assert.ok(await server.isFree("lazy"));
  assert.deepEqual([...(await client.withLock("lazy", { ttlMs }, () => new Set([1]).values()))], [1]);
});

test("an inner call's error does not say that the outer function has not run", async () => {
  const unreachable = new Client({ endpoints: await freeAddress(), requestTimeoutMs: 100 });
  const denial = { status: 403, text: '{"error":"etcdserver: permission denied"}' };
  const denied = new Client({ endpoints: await server.proxy(() => denial) });
  await client.withLock("stock", { ttlMs }, async () => {
    for (const [cause, inner] of Object.entries({ NotAcquiredError: client, UnavailableError: unreachable, PermissionDeniedError: denied })) {
      for (const method of ["withLock", "lead"]) {
        const error = await client[method]("order", { ttlMs }, () => inner.withLock("stock", { waitMs: 0 }, never)).catch((thrown) => thrown);
        assert.ok(error instanceof NestedCallError, error);
        assert.equal(error.cause.name, cause);
        assert.match(error.message, /"order".*lock "stock"/);
      }
    }
  });
});

test("an unreachable cluster is named in the error", async () => {
  const endpoints = await freeAddress();
  const call = new Client({ endpoints, requestTimeoutMs: 2000 }).withLock("a", {}, never);
  await assert.rejects(call, { name: "UnavailableError", message: new RegExp(`ECONNREFUSED ${endpoints}`) });
});

test("lead passes on its function's error, even one of a lost lock", async () => {
  const lose = () => client.withLock("inner", { ttlMs }, ({ token }) => server.forceRelease("inner", token));
  await assert.rejects(client.lead("outer", { ttlMs }, lose), { reason: "taken" });
  assert.ok(await server.isFree("outer"));
});

test("a leader has a default value, and its successor waits for it", async () => {
  const leading = latch();
  let successor;
  const first = await client.lead("election", { ttlMs }, async ({ token }) => {
    const { kv } = await server.call("/v3/election/leader", { name: base64("election") });
    assert.ok(Buffer.from(kv.value, "base64").toString().startsWith(`${hostname()}:${process.pid}:`));
    successor = client.lead("election", { ttlMs }, (grant) => leading.resolve(grant.token));
    await server.awaitWaiters("election", 1);
    assert.equal(await Promise.race([leading, "waiting"]), "waiting");
    return token;
  });
  await successor;
  assert.ok((await leading) > first);
});
