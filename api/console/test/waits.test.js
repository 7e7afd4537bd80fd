import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, clients, logIn, open, rows, see } from "./browser.js";
import { base64, eventually, startNode } from "./server.js";

/** Waits until a lock's first waiter has waited for some time. */
function untilWaited(node, name, ms) {
  return eventually(async () => (await node.call(`/api/v1/locks/${encodeURIComponent(name)}`)).waiters[0].waited_ms > ms, true);
}

/** Queues an entry by a call of etcd's recipes, which may block until the test ends. */
async function join(node, path, name, fields) {
  const before = (await node.queue(name)).length;
  const { ID } = await node.call("/v3/lease/grant", { TTL: 3600 });
  node.send(path, { name: base64(name), lease: ID, ...fields }).catch(() => {});
  await eventually(async () => (await node.queue(name)).length, before + 1);
}

test("the list starts with the longest wait, and a standby's wait does not count", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth({ oncall: [] });
  await node.allowReadingAll("oncall");
  for (const host of ["web-1", "web-2", "web-3"]) await join(node, "/v3/election/campaign", "a/leader", { value: base64(host) });
  await node.acquire("pay/stuck", "", { holder_name: "pay-3:4711" });
  await node.enqueue("pay/stuck", "blocked");
  await untilWaited(node, "pay/stuck", 2000);
  for (let i = 0; i < 2; i++) await join(node, "/v3/lock/lock", "pay/mutex");
  await node.acquire(undefined, "busy", { keys: Array.from({ length: 60 }, (_, i) => `b/${i}`) });
  await untilWaited(node, "pay/stuck", 4000);
  for (const waiter of ["w1", "w2", "w3"]) await node.enqueue("b/0", waiter);

  const page = await open(t, node);
  await logIn(page, "oncall");
  await eventually(async () => (await rows(page, "Locks", 0, 3)()).slice(0, 4), ["pay/stuck|1", "pay/mutex|1", "b/0|3", "a/leader|2 standbys"]);
  const [stuck, mutex, , election] = await rows(page, "Locks", 1, 2, 4)();
  assert.match(stuck, /^pay-3:4711\|[\dm ]+s\|[\dm ]+s$/);
  assert.match(mutex, /\|[\dm ]+s\|[\dm ]+s$/);
  assert.match(election, /^web-1\|[\dm ]+s\|–$/);

  await page.getByRole("link", { name: "a/leader" }).click();
  await eventually(clients(page, "waiters"), ["web-2", "web-3"]);
  assert.deepEqual(await page.locator("#lock .badge").allTextContents(), ["standby", "standby"]);
  await checkLooks(page);
});

test("among 10,000 locks and 100 elections, one click leads a read-only user from the warning to the stuck holder", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  for (const prefix of ["pay/", "leaders/"]) await node.call("/api/v1/quotas/set", { prefix, long_wait_ms: 1000 });
  await node.enableAuth({ oncall: [] });
  await node.allowReadingAll("oncall");
  const range = (length) => Array.from({ length }, (_, i) => i);
  const { session_id } = await node.call("/api/v1/sessions", { ttl_ms: 3_600_000 });
  await Promise.all(range(100).map(async (i) => {
    for (const host of ["web-1", "web-2"]) await join(node, "/v3/election/campaign", `leaders/${i}`, { value: base64(host) });
    for (const half of ["a", "b"]) await node.call("/api/v1/locks/acquire", { session_id, keys: range(50).map((j) => `pay/${half}${i}-${j}`) });
  }));
  await node.acquire("pay/stuck", "", { holder_name: "pay-3:4711" });
  await node.enqueue("pay/stuck", "blocked");

  const page = await open(t, node);
  await logIn(page, "oncall");
  await page.getByRole("link", { name: "Show the lock", exact: true }).click();
  assert.deepEqual(await page.locator("#banners bdi").allTextContents(), ["pay/stuck", "pay-3:4711"]);
  await eventually(clients(page, "holders"), ["pay-3:4711"]);
  await see(page.locator(".holders"), /Held for\s*[\dm ]+s/);
  await eventually(async () => (await rows(page, "Locks", 0, 1)())[0], "pay/stuck|pay-3:4711");
  assert.equal(await page.getByLabel("Name prefix").inputValue(), "pay/");
  await checkLooks(page);
});

test("the list does not count a holder's wait as time held", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  const first = await node.acquire("ledger", "first");
  await node.enqueue("ledger", "second");
  await untilWaited(node, "ledger", 5000);
  const releasedAt = performance.now();
  await node.release(first);
  await eventually(rows(page, "Locks", 1), ["second"]);
  const [held] = await rows(page, "Locks", 2)();
  assert.ok(parseInt(held) * 1000 <= performance.now() - releasedAt + 1000, `held for ${held}`);
});

test("times that the node can only bound are marked", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  const entry = (times) => ({ client_id: "c", fencing_token: 2, session_id: "1", since_epoch_ms: 0, waited_ms: 0, ...times });
  const lock = (name, times) => ({ lock_key: name, holders: [entry(times)], holder_count: 1, waiters: 1, longest_wait_ms: 7000, longest_wait_is_lower_bound: true });
  await page.route("**/api/v1/locks?*", (route) => route.fulfill({
    json: { locks: [lock("a", { held_at_least_ms: 9000 }), lock("b", { waited_ms: 70_000 }), lock("c", { held_at_least_ms: 9000, waited_ms: 70_000 }), lock("d")] },
  }));
  await eventually(rows(page, "Locks", 2, 4), ["≥ 9s|≥ 7s", "≤ 1m 10s|≥ 7s", "9s to 1m 10s|≥ 7s", "–|≥ 7s"]);
  await page.route("**/api/v1/locks/%61?*", (route) => route.fulfill({ json: { holders: [], waiters: [entry({ waited_at_least_ms: 7000 })] } }));
  await page.getByRole("link", { name: "a", exact: true }).click();
  await see(page.locator(".waiters"), /Waiting\s*≥ 7s/);
  await checkLooks(page);
});
