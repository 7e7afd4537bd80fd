import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Client } from "latchkey-client";

import { Renewals } from "../dist/worker/renewals.js";
import { eventually, latch, OUTAGE, Server } from "./server.mjs";

const server = await Server.start();
const ttlMs = 120_000;

/** Holds locks until `during` has ended or they are lost, and returns how each call has ended. `during` gets the grants. */
async function holdAll(proxy, names, during) {
  const client = new Client({ endpoints: proxy.endpoints, requestTimeoutMs: 60_000 });
  const [grants, done] = [new Map(), latch()];
  const hold = (name) =>
    client.withLock(name, { ttlMs }, (grant) => {
      grants.set(name, grant);
      return Promise.race([done, once(grant.signal, "abort")]);
    });
  const calls = Promise.all(names.map((name) => hold(name).then(() => "held", (error) => error.reason)));
  await eventually(() => grants.size === names.length);
  await during(grants).finally(done.resolve);
  return calls;
}

/** Waits for a condition, and skips the pauses between the renewals. */
function afterRenewals(condition) {
  let skipped = 0;
  return eventually(() => {
    if (skipped++ % 25 === 0) suspend(4000);
    return condition();
  });
}

const namesOf = ({ renewals }) => renewals.map((item) => item.lock_key);

test("holders renew together, and each learns of its own loss", async () => {
  const proxy = await server.recorder();
  const names = Array.from({ length: 20 }, (_, i) => `together/${i}`);
  const results = await holdAll(proxy, names, async (grants) => {
    await afterRenewals(() => proxy.sent("renewals").length > 0);
    const [name] = namesOf(proxy.sent("renewals")[0]);
    const { token, signal } = grants.get(name);
    await server.forceRelease(name, token);
    await afterRenewals(() => signal.aborted);
  });
  assert.deepEqual(results.toSorted(), [...Array(names.length - 1).fill("held"), "taken"]);
});

test("a request has at most 256 renewals and 512 KiB, of one cluster", async () => {
  const calls = [];
  const transport = { gates: {}, limit: () => undefined, call: (call) => new Promise(() => calls.push(call)) };
  const renewals = new Renewals(transport);
  const schedule = (count, clusterId, name) => {
    const entry = { lock_key: name, client_id: "holder", fencing_token: "1" };
    for (let i = 0; i < count; i++) renewals.schedule({ session: { clusterId }, entry }, 0, 0);
  };
  schedule(300, "many", "a");
  schedule(100, "large", "\x01".repeat(1024));
  schedule(1, "lone", "a");
  await eventually(() => calls.length > 0);
  const sizes = (clusterId) => calls.filter((call) => call.clusterId === clusterId).map((call) => call.body().renewals?.length);
  assert.deepEqual([sizes("many"), sizes("large").length, sizes("lone")], [[256, 44], 2, [undefined]]);
  assert.ok(calls.every((call) => JSON.stringify(call.body()).length <= 512 << 10));
});

test("the unfinished renewals of a request are retried together, without the others", async () => {
  const proxy = await server.recorder();
  const stalls = (name) => name?.startsWith("stalled");
  const names = ["healthy", "stalled"].flatMap((prefix) => Array.from({ length: 10 }, (_, i) => `${prefix}/${i}`));
  let [refused, retry] = [];
  proxy.intercept = async ({ call, body, forward }) => {
    if (call !== "renewals") return undefined;
    const sent = namesOf(body);
    if (refused && sent.includes(refused[0])) retry ??= sent;
    if (refused || sent.filter(stalls).length < 2 || sent.every(stalls)) return undefined;
    refused = sent.filter(stalls);
    const { results } = JSON.parse((await forward()).text);
    const failure = { status: OUTAGE.status, body: JSON.parse(OUTAGE.text) };
    return { status: 200, text: JSON.stringify({ results: results.map((result, i) => (stalls(sent[i]) ? failure : result)) }) };
  };
  const results = await holdAll(proxy, names, () => afterRenewals(() => retry));
  assert.deepEqual(retry, refused);
  assert.ok(results.every((result) => result === "held"));
});

test("a result for another session renews no lease", async () => {
  const proxy = await server.recorder();
  let forged = 0;
  proxy.intercept = ({ call, body }) => {
    if (call !== "renewals") return call === "renew" ? OUTAGE : undefined;
    forged++;
    const results = body.renewals.map(() => ({ status: 200, body: { session_id: "1", lease_time_ms: ttlMs } }));
    return { status: 200, text: JSON.stringify({ results }) };
  };
  const results = await holdAll(proxy, ["forged/a", "forged/b", "forged/c"], async () => {
    suspend(0.5 * ttlMs);
    await eventually(() => forged > 1);
    suspend(0.5 * ttlMs);
  });
  assert.deepEqual(results, ["expired", "expired", "expired"]);
});
