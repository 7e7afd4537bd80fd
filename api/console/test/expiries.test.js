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
  await see(page, "No recent expiries");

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
  await eventually(rows(page, "Recent expiries", 0, 1), [`cron-1:88 <b>run 7</b>|${grant.fencing_token}`]);
  assert.match((await rows(page, "Recent expiries", 2, 3)()).join(), /^\d+s\|[\dms ]+ ago$/);
  await checkLooks(page);

  await n3.kill();
  await see(page, "The list may be incomplete. 1 node did not respond.");
});
