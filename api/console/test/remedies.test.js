import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, clients, open, rows, see } from "./browser.js";
import { eventually, startCluster, startNode } from "./server.js";

const link = (page, name) => page.locator("#banners").getByRole("link", { name, exact: true });

/** Adds warnings to the node's real check. */
async function addWarnings(page, node, warnings) {
  const check = await node.call("/api/v1/check");
  await page.route("**/api/v1/check", (route) => route.fulfill({ json: { ...check, warnings: warnings() } }));
}

test("remedies link to the expiries and the usage instead of naming commands", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  for (const name of ["a", "b", "c", "d"]) await node.acquire(name, "crashed", { lease_time_ms: 2000 });
  await page.getByRole("link", { name: "Healthy, 1 warning" }).click();
  assert.doesNotMatch(await page.locator("#banners").textContent(), /latchkey/);
  await link(page, "Show the expiries").click();
  await eventually(async () => (await rows(page, "Expired locks", 0)()).sort(), ["a", "b", "c", "d"]);

  const { header } = await node.call("/v3/maintenance/status", {});
  await node.call("/v3/maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: header.member_id });
  await link(page, "Show the usage").click();
  await see(page, "Live data");
  assert.doesNotMatch(await page.locator("#banners").textContent(), /latchkey usage/);
  await checkLooks(page);
});

test("a remedy links to the load of the node that refuses clients", async (t) => {
  const [n1, n2] = await startCluster(t, 2, "--budget-streams", "1");
  await n2.acquire("ledger", "holder");
  await n2.enqueue("ledger", "waiter");
  const [other, own] = [await open(t, n1, "#/cluster"), await open(t, n2, "#/cluster")];
  await eventually(async () => {
    await n2.send("/api/v1/locks/acquire", { lock_key: "ledger", client_id: "late", lease_time_ms: 60_000, block_time_ms: 60_000 });
    return link(other, "Show the load of n2").count();
  }, 1);
  assert.equal(await link(other, "Show the load of n2").getAttribute("href"), `${n2.url}/ui/#/load`);
  await link(own, "Show the load of n2").click();
  await own.getByRole("table", { name: "Budgets" }).waitFor();
});

test("a remedy scrolls to the shards, also a second time", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node, "#/cluster");
  await page.setViewportSize({ width: 1280, height: 400 });
  await addWarnings(page, node, () => [{ text: "a split is running", remedy: "unused", console: { text: "follow it", page: "shards" } }]);
  const inView = () => page.locator("#shards-title").evaluate((title) => title.getBoundingClientRect().bottom < innerHeight);
  for (let i = 0; i < 2; i++) {
    await link(page, "Show the shards").scrollIntoViewIfNeeded();
    assert.equal(await inView(), false);
    await link(page, "Show the shards").click();
    await eventually(inView, true);
  }
});

test("a lock's name in a finding stays text, and its link keeps the focus while the figures change", async (t) => {
  const node = await startNode(t);
  const name = 'jobs/<img src=x> "a"  &lock=b\u202E';
  await node.acquire(name, "stuck");
  const page = await open(t, node, "#/locks?holder=other");
  let seconds = 0;
  await addWarnings(page, node, () => [{
    text: String.raw`the lock "jobs/<img src=x> \"a\"  &lock=b\u202e" has been awaited for ${++seconds}s; "👩\u200d💻" holds it`,
    remedy: "unused",
    console: { text: "check its holder", page: "locks", prefix: "jobs/", lock: name },
  }]);
  await link(page, "Show the lock").focus();
  const shown = 'jobs/<img src=x> "a"\\u{20}\\u{20}&lock=b\\u{202e}';
  assert.deepEqual(await page.locator("#banners bdi").allTextContents(), [shown, "👩\u200D💻"]);
  await see(page, ` for ${seconds + 1}s`);
  await page.keyboard.press("Enter");
  await eventually(clients(page, "holders"), ["stuck"]);
  await eventually(rows(page, "Locks", 0), [shown]);
});
