import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Client } from "latchkey-client";

import { eventually, latch, OUTAGE, Server } from "./server.mjs";

const [own, foreign] = await Promise.all([Server.start(), Server.start()]);
const ttlMs = 120_000;
const never = () => assert.fail("the function ran");

/** Returns a client that has found both clusters. On a busy machine, its first calls may precede that. */
async function confusedClient() {
  const client = new Client({ endpoints: [own.address, foreign.address] });
  await eventually(() => client.withLock("first", { ttlMs }, () => false).catch(() => true));
  return client;
}

test("the error for two clusters names the lock and each endpoint", async () => {
  const error = await (await confusedClient()).withLock("both", { ttlMs }, never).catch((thrown) => thrown);
  assert.deepEqual([error.name, error.code], ["RequestError", "wrong_cluster"]);
  for (const part of ['lock "both"', "different clusters", own.address, foreign.address]) assert.ok(error.message.includes(part), error.message);
});

test("lead warns about two clusters, and keeps retrying", async () => {
  const caller = new AbortController();
  const call = (await confusedClient()).lead("leader", { ttlMs, signal: caller.signal }, never);
  const [warning] = await once(process, "warning");
  assert.match(warning.message, /campaigning again: .*"leader".*different clusters/);
  caller.abort();
  await assert.rejects(call, { name: "AbortError" });
});

test("a second cluster that appears late stops a waiter at its grant, but not the holder", async () => {
  const appears = latch();
  const late = await foreign.proxy(async ({ path }) => {
    if (path !== "/version") return OUTAGE;
    await appears;
    return { status: 200, text: "{}", headers: { "latchkey-cluster": "f00" } };
  });
  const client = new Client({ endpoints: [own.address, late] });
  let waiter;
  await client.withLock("late", { ttlMs }, async () => {
    waiter = assert.rejects(client.withLock("late", { ttlMs, holdAtLeastMs: 600_000 }, never), /different clusters/);
    await own.awaitWaiters("late", 1);
    appears.resolve();
    await eventually(() => client.withLock("other", { ttlMs }, () => false).catch(() => true));
  });
  await waiter;
  assert.ok(await own.isFree("late"));
});
