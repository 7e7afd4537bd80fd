import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, clients, logIn, open, rows, see } from "./browser.js";
import { base64, eventually, startCluster, startNode } from "./server.js";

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
  assert.equal(await page.getByRole("heading", { name: "Earlier expiries" }).count(), 0);
  await eventually(rows(page, "Locks", 0), ["jobs/nightly"]);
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
  await see(page, "You may not see the shards");
  await eventually(rows(page, "Members", 0), ["n1 (this node)"]);
  await see(page, "The check needs read permission for all keys");
  assert.equal(await page.locator("#health").textContent(), "Health not checked");
  await node.call("/v3/maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: "1" });
  await see(page.locator("#banners"), "NOSPACE");
  await node.call("/v3/maintenance/alarm", { action: "DEACTIVATE", alarm: "NOSPACE", memberID: "1" });

  await node.call("/v3/auth/user/changepw", { name: "oncall", password: "another" });
  await see(page, "Your login has expired");
  await logIn(page, "root", "root-password");
  await page.getByRole("link", { name: "Cluster" }).click();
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

test("a user who may read all keys sees every page, and changes nothing", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth({ oncall: [] });
  await node.allowReadingAll("oncall");
  await node.acquire("jobs/crashed", "cron", { lease_time_ms: 2000 });
  await node.acquire("jobs/nightly", "stuck");
  const page = await open(t, node);
  const visit = (name) => page.getByRole("navigation").getByRole("link", { name }).click();
  await logIn(page, "oncall");
  await see(page.locator("#health"), /^Healthy/);

  await page.getByRole("link", { name: "jobs/nightly" }).click();
  await button(page, "Force-release stuck").click();
  await page.getByLabel("Reason").fill("it hangs");
  await button(page, "Force-release").click();
  await see(page, "needs read and write permission");
  await button(page, "Cancel").click();
  assert.deepEqual(await node.queue("jobs/nightly"), ["stuck"]);

  await visit("Expiries");
  await eventually(rows(page, "Expired locks", 0, 1), ["jobs/crashed|cron"]);
  await visit("Cluster");
  await eventually(rows(page, "Members", 0, 1), ["n1 (this node)|Reachable"]);
  await eventually(rows(page, "Shards", 3), ["n1"]);
  await see(page, "Failed 0/s");
  await visit("Load");
  await see(page.getByRole("table", { name: "Budgets" }), "lock_waiters");
  await visit("Usage");
  await eventually(rows(page, "Live data", 0), ["jobs/", "Total"]);
});

test("a user lands on a readable prefix, and inherits nothing from the previous user", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth({ billing: ["billing/"], nobody: [] });
  for (const name of ["billing/run", "secret/plan"]) await node.acquire(name, "holder");
  const page = await open(t, node);
  const names = rows(page, "Locks", 0);
  const fields = () => page.locator("main :is(input, select)").evaluateAll((all) => all.map((field) => field.value));
  await see(page, "This cluster requires a user and a password");
  const defaults = await fields();

  await logIn(page, "billing");
  await eventually(names, ["billing/run"]);
  assert.equal(await page.evaluate(() => document.activeElement.id), "list-title");
  await page.getByLabel("Name prefix").fill(""); // the console must not type over the user
  await see(page, "You may not list all locks");
  await page.getByRole("link", { name: "Load" }).click();
  await page.getByRole("link", { name: "Locks" }).click();
  await eventually(names, ["billing/run"]);
  await button(page, "Log out").click();

  await logIn(page, "root");
  await eventually(names, ["billing/run", "secret/plan"]);
  await page.getByRole("link", { name: "Usage" }).click();
  await page.getByLabel("Ranking").selectOption("By count");
  await page.goto(`${node.url}/ui/#/locks?prefix=secret&holder=hold&sort=name`);
  await page.getByRole("link", { name: "secret/plan" }).click();
  await button(page, "Log out").click();
  assert.deepEqual(await fields(), defaults);
  assert.doesNotMatch(page.url(), /secret/);

  await logIn(page, "nobody");
  await see(page, "ask an administrator");
  await page.goBack();
  await eventually(async () => page.url(), `${node.url}/ui/#/locks`);
  assert.deepEqual(await fields(), defaults);

  // After an expired login, only the same user gets the view back.
  for (const [user, prefix] of [["nobody", "mine"], ["billing", "billing/"]]) {
    await page.getByLabel("Name prefix").fill("mine");
    await see(page, "You may not list the locks with this prefix");
    await node.call("/v3/auth/user/changepw", { name: "nobody", password: "nobody-password" });
    await see(page, "Your login has expired");
    await page.reload();
    await logIn(page, user);
    await page.locator("#locks").waitFor();
    await eventually(() => page.getByLabel("Name prefix").inputValue(), prefix);
  }
});

test("a user who may read one lock finds it by its name", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth({ cron: ["jobs/nightly/"] });
  for (const name of ["jobs/nightly", "jobs/nightly-2"]) await node.acquire(name, `holder of ${name}`);
  const page = await open(t, node);
  await logIn(page, "cron");
  await eventually(rows(page, "Locks", 0), ["jobs/nightly"]);
  await page.getByLabel("Name prefix").fill("jobs/");
  await see(page, "You may not list the locks with this prefix");
  await page.getByLabel("Name prefix").fill("jobs/nightly");
  await see(page, "Your permissions limit this search to jobs/nightly/.");
  await eventually(rows(page, "Locks", 0), ["jobs/nightly"]);
  await page.getByRole("link", { name: "jobs/nightly", exact: true }).click();
  await eventually(clients(page, "holders"), ["holder of jobs/nightly"]);
});

test("the login says that the cluster has no quorum", async (t) => {
  const [n1, n2] = await startCluster(t, 2, "--bcrypt-cost", "4");
  await n1.enableAuth();
  await n2.kill();
  const page = await open(t, n1);
  await see(page.locator("#login"), "No quorum.");
  await n2.launch();
  await eventually(() => page.locator("#login-quorum .notice").count(), 0);
  await logIn(page, "root", "root-password");
  await see(page, "No locks are held");
});

test("root sees the heaviest clients, even with exhausted budgets and no quorum", async (t) => {
  const [n1, n2] = await startCluster(t, 2, "--bcrypt-cost", "4", "--budget-streams", "1", "--budget-calls", "1");
  const hog = "<img src=x>";
  for (const name of ["root", hog]) {
    await n1.call("/v3/auth/role/add", { name });
    await n1.call("/v3/auth/user/add", { name, password: "password" });
    await n1.call("/v3/auth/user/grant", { user: name, role: name });
  }
  await n1.call("/v3/auth/role/grant", { name: hog, perm: { permType: "READWRITE", key: base64("a"), range_end: base64("z") } });
  await n1.call("/v3/auth/enable", {});
  for (const path of ["/api/v1/budgets", "/api/v1/check"]) assert.equal((await n1.send(path)).status, 401);
  n1.token = (await n1.call("/v3/auth/authenticate", { name: hog, password: "password" })).token;
  for (const path of ["/api/v1/budgets", "/api/v1/check"]) assert.equal((await n1.send(path)).status, 403);

  await n1.acquire("ledger", "holder");
  await n1.enqueue("ledger", "waiter");
  const refused = await n1.send("/api/v1/locks/acquire", { lock_key: "ledger", client_id: "late", lease_time_ms: 60_000, block_time_ms: 60_000 });
  assert.equal(refused.status, 429);

  const page = await open(t, n1, "#/load");
  await logIn(page, hog, "password");
  await see(page, "You may not see the load");
  await page.getByRole("link", { name: "Usage" }).click();
  await see(page, "You may not see the usage");
  await button(page, "Log out").click();
  await logIn(page, "root", "password");
  await page.getByRole("link", { name: "Load" }).click();
  const budget = (name, ...columns) => async () =>
    (await rows(page, "Budgets", 0, ...columns)()).find((row) => row.startsWith(name)).replace(/:\d+/, "");
  await eventually(budget("lock_waiters", 1, 2, 3, 4), `lock_waiters|1 of 1|0|1|${hog} 127.0.0.1 holds 1`);
  await checkLooks(page);

  await n2.kill();
  await eventually(async () => {
    n1.send("/v3/kv/put", { key: base64("k") }).catch(() => {}); // it waits for a leader, or is refused
    return /\|1 of 1\|[1-9]/.test(await budget("leaderless_calls", 1, 3)());
  }, true);
  await see(page, "no quorum, with 1 of 2");
});
