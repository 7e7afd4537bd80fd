import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, clients, logIn, open, rows, see, setHidden } from "./browser.js";
import { startProxy } from "./proxy.js";
import { eventually, startCluster, startNode } from "./server.js";

const overdue = /Waiting for the node.*may be outdated/;
const health = (page) => () => page.locator("#health").textContent();

/** Leaves matching requests without a response, and returns a function that ends this. */
async function withhold(page, pattern) {
  let resume;
  const resumed = new Promise((resolve) => (resume = resolve));
  await page.route(pattern, (route) => resumed.then(() => route.continue()));
  return resume;
}

test("over TLS behind a proxy, a lost quorum and a frozen or stopped node are visible before a request times out", async (t) => {
  const [n1, n2] = await startCluster(t, 2, "--bcrypt-cost", "4", "--auth-token-ttl", "3600");
  await n1.enableAuth({ oncall: ["jobs/"] });
  await n1.acquire("jobs/nightly", "stuck");
  await n1.enqueue("jobs/nightly", "next");
  const proxy = await startProxy(t, n1);
  const [cluster, locks] = [await open(t, proxy, "/#/cluster"), await open(t, proxy, "/#/locks?lock=jobs/nightly")];
  await logIn(cluster, "root");
  await logIn(locks, "oncall");
  await button(locks, "Force-release stuck").click();
  await locks.getByLabel("Reason").fill("it hangs");
  await button(locks, "Force-release").click();
  await eventually(clients(locks, "holders"), ["next"]);
  await see(locks, /force-released \d+s ago: it hangs/); // the event stream passes the proxy
  await see(cluster, /^Healthy/);

  await t.test("a lost quorum", async () => {
    const resume = await withhold(cluster, "**/api/v1/check");
    await cluster.waitForRequest("**/api/v1/check"); // no earlier check is in flight now
    await n2.kill();
    await eventually(health(cluster), "No leader");
    await see(cluster.locator("#banners"), "no leader");
    await see(cluster, /The states are from the check at .*, and may be outdated/);
    assert.equal(await cluster.getByRole("table", { name: "Members" }).locator(".good").count(), 0);
    await eventually(health(locks), "No leader");
    resume();
    await n2.launch();
    await see(cluster, /^Healthy/);
    for (const page of [cluster, locks]) await eventually(() => page.locator(".outdated").count(), 0);
  });
  await t.test("a frozen node", async () => {
    await n1.freeze();
    await Promise.all([[locks, "#list"], [locks, "#lock"], [cluster, "#plots"], [cluster, "#shards"]].map(([page, id]) => see(page.locator(id), overdue)));
    assert.deepEqual(await locks.locator(".outdated .holders .client bdi").allTextContents(), ["next"]);
    assert.doesNotMatch(await health(cluster)(), /^Healthy/);
    await checkLooks(locks);
  });
  await t.test("a stopped node", async () => {
    await n1.kill();
    await see(locks.locator("#list"), /The node does not respond.*a proxy reported HTTP status 502/);
    await eventually(health(cluster), "Node unreachable");
  });
});

test("an overdue check does not pass for health, and a tab that returns marks its old data", async (t) => {
  const node = await startNode(t);
  await node.acquire("ledger", "holder");
  const page = await open(t, node, "#/load");
  await page.clock.install();
  const inFlight = new Set();
  page.on("request", (request) => inFlight.add(request));
  for (const event of ["requestfinished", "requestfailed"]) page.on(event, (request) => inFlight.delete(request));
  await page.getByRole("link", { name: "Locks" }).click();
  await see(page, /^Healthy/);
  await eventually(rows(page, "Locks", 0), ["ledger"]);

  await setHidden(page, true);
  await eventually(async () => inFlight.size, 0); // the jump of the clock would make them time out
  const resume = await withhold(page, "**/api/v1/**");
  await page.clock.pauseAt(await page.evaluate(() => Date.now() + 3_600_000));
  await setHidden(page, false);
  await page.clock.runFor(500);
  await see(page.locator("#list"), overdue);
  assert.equal(await health(page)(), "Health unknown");

  resume();
  await page.clock.resume();
  await see(page, /^Healthy/);
  await eventually(() => page.locator(".outdated").count(), 0);
});

test("the members keep their states while a check is slow or fails", async (t) => {
  const [n1, , n3] = await startCluster(t, 3);
  const page = await open(t, n1, "#/cluster");
  await page.clock.install();
  await n3.kill();
  const states = rows(page, "Members", 1);
  const duringOutage = ["Reachable", "Reachable", "Unreachable"];
  await eventually(states, duringOutage);

  let fail;
  const failing = new Promise((resolve) => (fail = resolve));
  await page.route("**/api/v1/check", (route) => failing.then(() => route.fulfill({ status: 503, body: "timed out" })));
  await page.waitForRequest("**/api/v1/check");
  await page.clock.fastForward(20_000);
  assert.deepEqual(await states(), duringOutage);

  fail();
  await see(page, /The states are from the check at .*, and may be outdated/);
  assert.deepEqual(await states(), duringOutage);
});
