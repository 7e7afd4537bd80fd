import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "latchkey-client";

import { eventually, latch, OUTAGE, Server } from "./server.mjs";

const server = await Server.start();
const many = (count, call) => Promise.all(Array.from({ length: count }, (_, i) => call(i)));

test("4,000 calls on one signal hold their locks at once, without a warning", async () => {
  const calls = 4000;
  const client = new Client({ endpoints: server.address, requestTimeoutMs: 60_000 });
  const { signal } = new AbortController();
  const warnings = [];
  process.on("warning", (warning) => warnings.push(warning));
  const allHold = latch();
  let holders = 0;
  await many(calls, (i) =>
    client.withLock(`burst/${i}`, { ttlMs: 60_000, signal }, () => (++holders === calls ? allHold.resolve() : allHold)),
  );
  assert.deepEqual((await server.call("/api/v1/locks?prefix=burst/")).locks, []);
  assert.deepEqual(warnings, []);
});

test("a holder renews while thousands of new calls are stalled", async () => {
  const stall = latch();
  let [renewals, stalled] = [0, 0];
  const endpoints = await server.proxy(async ({ path, body }) => {
    if (path.endsWith("/locks/renew")) renewals++;
    if (!body.includes("stalled/")) return undefined;
    stalled++;
    await stall;
    return OUTAGE;
  });
  const client = new Client({ endpoints, requestTimeoutMs: 60_000 });
  const caller = new AbortController();
  await client.withLock("renewed", { ttlMs: 60_000 }, async () => {
    const burst = many(4000, (i) => assert.rejects(client.withLock(`stalled/${i}`, { signal: caller.signal }, assert.fail)));
    await eventually(() => renewals > 0);
    assert.ok(stalled < 2000, `${stalled} requests have reached the server`);
    caller.abort();
    await burst;
  });
  stall.resolve();
});

test("waiters for one lock run one at a time, in the order of their tokens", async () => {
  const client = new Client({ endpoints: server.address, requestTimeoutMs: 60_000 });
  const events = [];
  await many(200, () =>
    client.withLock("contended", { ttlMs: 60_000 }, async ({ token }) => {
      events.push(token);
      await server.queue("other");
      events.push(token);
    }),
  );
  assert.equal(new Set(events).size, 200);
  assert.deepEqual(events, events.toSorted((a, b) => Number(a - b)));
});
