// Runs the acquire function of docs/reference/lock-api.md: node fetch_driver.mjs MODULE URL
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

const [module, base] = process.argv.slice(2);
const { acquire, release } = await import(module);
const realFetch = globalThis.fetch;
const never = new AbortController().signal;

async function queue() {
  const lock = await (await realFetch(`${base}/api/v1/locks/job`)).json();
  return [...lock.holders, ...lock.waiters].map((entry) => entry.fencing_token);
}

async function until(condition) {
  while (!(await condition())) await sleep(20);
}

const holder = await acquire(base, "job", never);

// A waiter keeps its position through fetch's own timeout, shortened from 300 s.
const Agent = globalThis[Symbol.for("undici.globalDispatcher.1")].constructor;
const dispatcher = new Agent({ headersTimeout: 1000 });
let timeouts = 0;
globalThis.fetch = (url, options) =>
  realFetch(url, { ...options, dispatcher }).catch((error) => {
    if (error.cause?.code === "UND_ERR_HEADERS_TIMEOUT") timeouts++;
    throw error;
  });
const waiting = acquire(base, "job", never);
await until(async () => (await queue()).length === 2);
const tokens = await queue();
await until(() => timeouts >= 2);
globalThis.fetch = realFetch;

// An aborted waiter has left the queue when it fails.
const impatient = new AbortController();
const aborted = acquire(base, "job", impatient.signal);
await until(async () => (await queue()).length === 3);
impatient.abort();
await assert.rejects(aborted, { name: "AbortError" });
assert.deepEqual(await queue(), tokens);

await release(base, holder);
const grant = await waiting;
assert.equal(grant.fencing_token, tokens[1]);
await release(base, grant);

// An abort that crosses the grant releases the lock, also through a proxy's error.
const late = new AbortController();
const faults = [
  async (...request) => {
    await realFetch(...request);
    late.abort();
    throw late.signal.reason;
  },
  async () => new Response("404 page not found", { status: 404 }),
];
globalThis.fetch = (...request) => (faults.shift() ?? realFetch)(...request);
await assert.rejects(acquire(base, "job", late.signal), { name: "AbortError" });
assert.deepEqual(await queue(), []);

await assert.rejects(acquire(base, "", never), /invalid_argument/);
