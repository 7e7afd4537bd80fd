import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, clients, open, rows, see } from "./browser.js";
import { base64, eventually, startCluster, startNode } from "./server.js";

async function logIn(page, name, password) {
  await page.getByLabel("User", { exact: true }).fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

test("the console has a login, and only its user's permissions", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4", "--auth-token-ttl", "3600");
  for (const name of ["jobs/nightly", "reports/daily", "secret"]) await node.acquire(name, "holder");
  for (const name of ["root", "oncall"]) {
    await node.call("/v3/auth/role/add", { name });
    await node.call("/v3/auth/user/add", { name, password: `${name}-password` });
    await node.call("/v3/auth/user/grant", { user: name, role: name });
  }
  for (const [permType, key, end] of [["READWRITE", "jobs/", "jobs0"], ["READ", "reports/", "reports0"], ["WRITE", "drop/", "drop0"], ["READ", "one", ""]]) {
    await node.call("/v3/auth/role/grant", { name: "oncall", perm: { permType, key: base64(key), range_end: base64(end) } });
  }
  await node.call("/v3/auth/enable", {});
  node.token = (await node.call("/v3/auth/authenticate", { name: "root", password: "root-password" })).token;

  const page = await open(t, node, "#/locks?lock=secret");
  await see(page, "This cluster requires a user and a password");
  await logIn(page, "oncall", "wrong");
  await see(page, "Wrong user or password");
  await checkLooks(page);

  await logIn(page, "oncall", "oncall-password");
  await see(page, "You may not read this lock");
  await see(page, "You may not list all locks");
  await eventually(() => page.locator(".choices a").allTextContents(), ["jobs/", "reports/"]);
  await page.getByRole("link", { name: "reports/" }).click();
  await page.getByRole("link", { name: "reports/daily" }).click();
  await button(page, "Force-release holder").click();
  await page.getByLabel("Reason").fill("not mine");
  await button(page, "Force-release").click();
  await see(page, "needs read and write permission");
  await button(page, "Cancel").click();
  assert.deepEqual(await node.queue("reports/daily"), ["holder"]);

  await page.getByLabel("Name prefix").fill("jobs/");
  await page.getByRole("link", { name: "jobs/nightly" }).click();
  await see(page.locator("#lock-title"), "jobs/nightly");
  await button(page, "Force-release holder").click();
  await page.getByLabel("Reason").fill("it hangs");
  await button(page, "Force-release").click();
  await see(page, "This lock is free");
  await eventually(async () => node.log.split("\n").some((line) => line.includes("it hangs") && line.includes("oncall")), true);

  await page.getByRole("link", { name: "Cluster" }).click();
  await page.reload();
  await see(page, "Shards need the root role");
  await eventually(rows(page, "Members", 0), ["n1 (this node)"]);

  await node.call("/v3/auth/user/changepw", { name: "oncall", password: "another" });
  await see(page, "Your login has expired");
  await logIn(page, "root", "root-password");
  await eventually(rows(page, "Shards", 3), ["n1"]);
  await page.getByRole("link", { name: "Locks" }).click();
  await page.getByRole("link", { name: "secret" }).click();
  await eventually(clients(page, "holders"), ["holder"]);

  await button(page, "Log out").click();
  await see(page, "You have logged out");
  assert.doesNotMatch(await page.locator("body").textContent(), /secret|reports|n1/);
  await page.reload();
  await see(page, "This cluster requires a user and a password");
});

test("the login says that the cluster has no quorum", async (t) => {
  const [n1, n2] = await startCluster(t, 2, "--bcrypt-cost", "4");
  await n1.call("/v3/auth/role/add", { name: "root" });
  await n1.call("/v3/auth/user/add", { name: "root", password: "root-password" });
  await n1.call("/v3/auth/user/grant", { user: "root", role: "root" });
  await n1.call("/v3/auth/enable", {});
  await n2.kill();
  const page = await open(t, n1);
  await see(page.locator("#login"), "No quorum.");
  n2.launch();
  await eventually(() => page.locator("#login-quorum .notice").count(), 0);
  await logIn(page, "root", "root-password");
  await see(page, "No locks are held");
});
