import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open, rows, see } from "./browser.js";
import { base64, eventually, startCluster, startNode } from "./server.js";

test("the cluster page follows shards, load, quota and alarms", async (t) => {
  const node = await startNode(t, "--initial-splits", "m", "--quota-backend-bytes", String(64 << 20));
  await node.call("/v3/kv/put", { key: base64("z"), value: base64("v".repeat(1 << 20)) });
  const page = await open(t, node, "#/cluster");
  const shards = rows(page, "Shards", 1, 2, 3, 4, 5);
  await eventually(shards, ["start|m|n1|n1|0", "m|end|n1|n1|1"]);
  await see(page, "1 MiB of 64 MiB");
  await see(page, "No split or merge is running");
  const blocks = page.getByRole("list", { name: "Keyspace" }).getByRole("listitem");
  const [small, large] = await blocks.evaluateAll((items) => items.map((item) => item.offsetWidth));
  assert.ok(large > 2 * small, `widths ${small} and ${large}`);
  await eventually(async () => {
    await node.call("/v3/kv/put", { key: base64("z") });
    return blocks.last().evaluate((item) => item.style.getPropertyValue("--load") > 0);
  }, true);

  await node.call("/api/v1/shards/split", { keys: ["<b>x</b>"] });
  await node.call("/api/v1/shards/split", { keys_base64: [base64([0xff, 0x41])] });
  await eventually(shards, ["start|<b>x</b>|n1|n1|0", "<b>x</b>|m|n1|n1|0", "m|\\xffA|n1|n1|1", "\\xffA|end|n1|n1|0"]);

  // A real merge can end between two refreshes, so one is added to the real response.
  await page.route("**/api/v1/shards", async (route) => {
    const list = await node.call("/api/v1/shards");
    list.reshard = { sources: list.shards.slice(0, 2).map(({ id }) => id), targets: [99], copied_bytes: 1024, total_bytes: 4096, throttled: true };
    await route.fulfill({ json: list });
  });
  await see(page, /Merging shards \d+, \d+ into 99. Copied 1 KiB of about 4 KiB. Writes are slowed down/);
  assert.equal(await page.getByLabel("Data copied").evaluate((bar) => bar.position), 0.25);
  assert.equal(await page.locator(".keyspace .moving").count(), 2);

  const { header } = await node.call("/v3/maintenance/status", {});
  await node.call("/v3/maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: header.member_id });
  await see(page, "NOSPACE on n1");
  await see(page.getByRole("alert"), "n1 has raised the NOSPACE alarm");
  await checkLooks(page);
  await page.unrouteAll({ behavior: "wait" });
});

test("the console reports a lost member and a lost quorum, and recovers", async (t) => {
  const [n1, n2, n3] = await startCluster(t, 3);
  await eventually(async () => (await n1.acquire("ledger", "holder", { request_id: "1" })).acquired, true);
  const page = await open(t, n1, "#/cluster");
  const health = () => page.locator("#health").textContent();
  const members = rows(page, "Members", 0, 1);
  await eventually(members, ["n1 (this node)|Reachable", "n2|Reachable", "n3|Reachable"]);
  await eventually(async () => (await rows(page, "Members", 2)()).sort(), ["Leader", "Voter", "Voter"]);
  await eventually(rows(page, "Shards", 4), ["n1, n2, n3"]);

  await n3.kill();
  await eventually(health, "Not healthy");
  await eventually(members, ["n1 (this node)|Reachable", "n2|Reachable", "n3|Unreachable"]);

  await n2.kill();
  const locks = await open(t, n1);
  await see(page, "no quorum, with 1 of 3");
  await page.reload();
  await eventually(members, ["n1 (this node)|Reachable", "n2|Unreachable", "n3|Unreachable"]);
  await eventually(rows(page, "Shards", 3), ["No leader"]);
  await see(page, "Possibly outdated");
  await see(locks, "no quorum, with 1 of 3");
  await see(locks, "The cluster is unavailable");

  await n2.launch();
  await n3.launch();
  await eventually(rows(locks, "Locks", 0, 1), ["ledger|holder"]);
  await eventually(() => locks.getByRole("alert").count(), 0);
});

test("a node without the JSON APIs says why it has no console", async (t) => {
  const node = await startNode(t, "--enable-grpc-gateway=false");
  const { status, text } = await node.send("/ui/");
  assert.equal(status, 404);
  assert.match(text, /--enable-grpc-gateway/);
});
