import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, clients, logIn, open, rows, see } from "./browser.js";
import { base64, eventually, startCluster, startNode } from "./server.js";

test("the list, the lock and the force-release dialog name the holder", async (t) => {
  const node = await startNode(t);
  await node.acquire("accounts/42", "", { holder_name: "web-1:4711", metadata: "order 7" });
  await node.enqueue("accounts/42", "billing", { holder_name: "web-2:17" });
  const { ID } = await node.call("/v3/lease/grant", { TTL: 3600 });
  await node.call("/v3/election/campaign", { name: base64("scheduler"), lease: ID, value: base64("web-3") });
  const page = await open(t, node, "#/locks?holder=web-1&lock=accounts/42");
  await eventually(rows(page, "Locks", 0, 1), ["accounts/42|web-1:4711 order 7"]);
  await eventually(clients(page, "holders"), ["web-1:4711"]);
  await eventually(clients(page, "waiters"), ["billing · web-2:17"]);
  await button(page, "Force-release web-1:4711").click();
  assert.deepEqual((await page.getByRole("dialog").locator("dd").allTextContents()).slice(0, 3), ["accounts/42", "web-1:4711", "order 7"]);

  await page.goto(`${node.url}/ui/#/locks?lock=scheduler`);
  await eventually(clients(page, "holders"), ["web-3"]);
  await page.goto(`${node.url}/ui/#/locks?prefix=scheduler`);
  await eventually(rows(page, "Locks", 0, 1), ["scheduler|web-3"]);
});

test("recent expiries name the lock and its holder, under the user's permissions", async (t) => {
  const [n1, , n3] = await startCluster(t, 3, "--bcrypt-cost", "4", "--auth-token-ttl", "3600");
  await n1.enableAuth({ oncall: ["jobs/"] });
  const page = await open(t, n1, "#/expiries");
  await logIn(page, "root");
  await see(page, "No expiries in the last");

  const grant = await n1.acquire("jobs/nightly", "", { lease_time_ms: 3000, holder_name: "cron-1:88", metadata: "<b>run 7</b>" });
  await n1.acquire("secret", "vault-1:5:ab12", { lease_time_ms: 3000 });
  const expired = async () => (await rows(page, "Expired locks", 0, 1)()).sort();
  const nightly = "jobs/nightly|cron-1:88 <b>run 7</b>";
  await eventually(expired, [nightly, "secret|vault-1:5:ab12"]);
  await checkLooks(page);
  await page.getByLabel("Prefix of expired locks").fill("sec");
  await page.keyboard.press("Enter");
  await eventually(expired, ["secret|vault-1:5:ab12"]);
  await button(page, "Log out").click();
  assert.doesNotMatch(await page.locator("body").textContent(), /vault/);

  await logIn(page, "oncall");
  await see(page, "No matching locks");
  await page.getByRole("link", { name: "Show recent expiries" }).click();
  await eventually(expired, [nightly]);
  await page.getByRole("link", { name: "Expiries", exact: true }).click();
  await eventually(() => page.getByLabel("Prefix of expired locks").inputValue(), "");
  await eventually(expired, [nightly]);

  await page.getByRole("link", { name: "jobs/nightly" }).click();
  await see(page, "This lock is free");
  await see(page, "None known.");
  assert.match((await rows(page, "Recent holders", 0, 1, 2)()).join(), /^cron-1:88 <b>run 7<\/b>\|\d+s\|expired [\dms ]+ ago$/);
  assert.equal(await page.locator("#lock-pane").getByText("cron-1:88").count(), 1);

  // Without the lock's events, only the record of the expiry remains.
  await n1.acquire("other", "client");
  await n1.call("/v3/kv/compaction", { revision: (await n1.acquire("another", "client")).fencing_token });
  await page.reload();
  await eventually(rows(page, "Earlier expiries", 0, 1), [`cron-1:88 <b>run 7</b>|${grant.fencing_token}`]);
  assert.match((await rows(page, "Earlier expiries", 2, 3)()).join(), /^\d+s\|[\dms ]+ ago$/);
  await checkLooks(page);

  await n3.kill();
  await see(page, "The list may be incomplete. 1 node did not respond.");
});

test("after a restart, the console says how far back its expiries go", async (t) => {
  const node = await startNode(t);
  await node.acquire("ledger", "crashed", { lease_time_ms: 2000 });
  const page = await open(t, node, "#/expiries");
  await eventually(rows(page, "Expired locks", 0), ["ledger"]);

  await node.kill();
  const restartedAt = performance.now();
  await node.launch();
  const checkCoverage = async (scope, pattern) => {
    const text = await scope.getByText(pattern).textContent();
    const [, minutes = 0, seconds] = /last (?:(\d+)m )?(\d+)s/.exec(text);
    assert.ok((60 * minutes + Number(seconds)) * 1000 <= performance.now() - restartedAt, text);
  };
  await checkCoverage(page, "No expiries in the last");
  await page.goto(`${node.url}/ui/#/locks?lock=ledger`);
  await checkCoverage(page.locator("#lock-pane"), "The list of expiries is complete for the last");
});

test("the expiries are paged, searchable by holder, and short", async (t) => {
  const node = await startNode(t);
  const names = Array.from({ length: 120 }, (_, i) => `jobs/${100 + i}`);
  await node.acquire(undefined, "web-1", { keys: names.slice(0, 60), lease_time_ms: 2000 });
  await node.acquire(undefined, "web-2", { keys: names.slice(60, 119), lease_time_ms: 2000 });
  await node.acquire(names[119], "batch-7", { lease_time_ms: 2000, metadata: "word ".repeat(800) });
  await eventually(async () => (await node.call("/api/v1/expiries?limit=1000")).expiries.length, names.length);

  const page = await open(t, node, "#/expiries");
  const listed = rows(page, "Expired locks", 0);
  await see(page, "Page 1");
  const first = await listed();
  await button(page, "Next").click();
  await see(page, "Page 2");
  assert.deepEqual([...first, ...await listed()].sort(), names);
  assert.ok(await button(page, "Next").isDisabled());

  await page.getByLabel("Expired holder").fill("batch-");
  await page.keyboard.press("Enter");
  await eventually(listed, [names[119]]);
  await page.reload();
  await eventually(listed, [names[119]]);
  assert.ok((await page.locator("#expired tbody tr").boundingBox()).height < 120, "the row shows all metadata");
  await checkLooks(page);

  await page.getByRole("link", { name: names[119] }).click();
  await see(page.locator("#lock-pane"), "word ".repeat(800).trim());
  assert.equal(await page.getByLabel("Holder", { exact: true }).inputValue(), "");
});

test("a former leader appears by its value, not its key", async (t) => {
  const node = await startNode(t);
  const campaign = async (value, TTL) => {
    const { ID } = await node.call("/v3/lease/grant", { TTL });
    return node.call("/v3/election/campaign", { name: base64("scheduler"), lease: ID, value: base64(value) });
  };
  const { leader } = await campaign("web-1", 3600);
  const page = await open(t, node, "#/locks?lock=scheduler");
  await page.waitForResponse((response) => response.url().includes("/watch?"));
  await node.call("/v3/election/resign", { leader });
  await campaign("web-2", 2);
  const { session_id } = await node.call("/api/v1/sessions", { ttl_ms: 8000 });
  await node.call("/api/v1/locks/acquire", { lock_key: "scheduler", session_id, block_time_ms: 60_000, candidate_value: "web-3:4711" });
  await eventually(rows(page, "Recent holders", 0), ["web-3:4711", "web-2", "web-1"]);
  await page.getByRole("link", { name: "Expiries", exact: true }).click();
  await eventually(rows(page, "Expired locks", 1), ["web-3:4711", "web-2"]);
});
