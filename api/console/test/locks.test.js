import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, clients, open, rows, see, setHidden } from "./browser.js";
import { base64, eventually, startNode } from "./server.js";

const focused = (page) => () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);

test("the list is live, most contended first, searchable and paged", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  await see(page, "No locks are held");
  await see(page, /^Healthy/);

  for (const name of ["a/idle", "b/hot", "b/warm"]) await node.acquire(name, `owner of ${name}`);
  await node.enqueue("b/warm", "w1");
  await node.enqueue("b/hot", "w2");
  await node.enqueue("b/hot", "w3");
  await page.getByLabel("Order").selectOption("Most waiters first");
  await eventually(rows(page, "Locks", 0, 1, 3), ["b/hot|owner of b/hot|2", "b/warm|owner of b/warm|1", "a/idle|owner of a/idle|0"]);

  const names = rows(page, "Locks", 0);
  await page.getByLabel("Order").selectOption("By name");
  await eventually(names, ["a/idle", "b/hot", "b/warm"]);
  await page.getByLabel("Name prefix").fill("b/w");
  await eventually(names, ["b/warm"]);
  await page.reload();
  await eventually(names, ["b/warm"]);
  assert.equal(await page.getByLabel("Name prefix").inputValue(), "b/w");
  await page.getByLabel("Name prefix").fill("many/");
  await see(page, "No matching locks");

  const many = Array.from({ length: 60 }, (_, i) => `many/${100 + i}`);
  await node.acquire(undefined, "bulk", { keys: many });
  await eventually(names, many.slice(0, 50));
  await button(page, "Next").click();
  await eventually(names, many.slice(50));
  assert.ok(await button(page, "Next").isDisabled());
  await button(page, "Previous").click();
  await eventually(names, many.slice(0, 50));
});

test("a lock shows its holders and its queue as they change", async (t) => {
  const node = await startNode(t);
  const grant = await node.acquire("ledger", "first", { metadata: "host a, pid 7" });
  await node.enqueue("ledger", "reader 1", { mode: "shared" });
  await node.enqueue("ledger", "reader 2", { mode: "shared" });
  await node.enqueue("ledger", "writer");
  const page = await open(t, node, "#/locks?lock=ledger");
  await eventually(clients(page, "holders"), ["first"]);
  await eventually(clients(page, "waiters"), ["reader 1", "reader 2", "writer"]);
  await see(page.locator("#lock"), "host a, pid 7");
  await eventually(rows(page, "Locks", 1), ["first host a, pid 7"]);
  await checkLooks(page);

  await button(page, "Remove writer").focus();
  await node.release(grant);
  await eventually(clients(page, "holders"), ["reader 1", "reader 2"]);
  await eventually(clients(page, "waiters"), ["writer"]);
  assert.equal(await focused(page)(), "Remove writer");

  const pool = await node.acquire("pool", "", { permits: 2, of: 60, metadata: "host=b pid=8" });
  for (let i = 0; i < 51; i++) await node.acquire("pool", `taker ${i}`, { permits: 1, of: 60 });
  await eventually(rows(page, "Locks", 0, 1), ["ledger|reader 1 +1", `pool|pool/${pool.session_id} +51 host=b pid=8`]);
  await page.getByRole("link", { name: "pool" }).click();
  await see(page, "2 of 60 permits");
  await see(page, "2 not shown");
  await button(page, "Show more").click();
  await see(page, "taker 50");

  const { ID } = await node.call("/v3/lease/grant", { TTL: 3600 });
  await node.call("/v3/lock/lock", { name: base64("recipe"), lease: ID });
  await page.getByRole("link", { name: "recipe" }).click();
  await see(page.locator("#lock"), `recipe/${BigInt(ID).toString(16)}`);
  await node.call("/v3/lease/revoke", { ID });
  await see(page, "This lock is free");
});

test("a lock shows how long it has been held, and its recent holders", async (t) => {
  const node = await startNode(t);
  const first = await node.acquire("ledger", "first");
  await node.enqueue("ledger", "second");
  await node.enqueue("ledger", "third");
  const waitedMs = async () => (await node.call("/api/v1/locks/ledger")).waiters[0].waited_ms;
  await eventually(async () => (await waitedMs()) > 3000, true);
  const releasedAt = performance.now();
  await node.release(first);

  const page = await open(t, node, "#/locks?lock=ledger");
  const held = page.locator(".holders .facts div", { hasText: "Held for" }).locator("dd");
  assert.ok(parseInt(await held.textContent()) * 1000 <= performance.now() - releasedAt, "the wait counts as held");
  const recent = rows(page, "Recent holders", 0, 1, 2);
  await eventually(rows(page, "Recent holders", 0), ["first"]);
  assert.match((await recent()).join(), /^first\|([3-9]|\d\d)s\|(released|ended) \d+s ago$/);

  const [second] = (await node.call("/api/v1/locks/ledger")).holders;
  await node.call("/api/v1/locks/force-release", { lock_key: "ledger", fencing_token: second.fencing_token, reason: "<b>stuck</b>" });
  await see(page, /force-released \d+s ago: <b>stuck<\/b>/);
  await eventually(rows(page, "Recent holders", 0), ["second", "first"]);
  await checkLooks(page);

  // Without the history of its grant, a recent holder has no hold time.
  await node.call("/v3/kv/compaction", { revision: (await node.acquire("other", "client")).revision });
  await page.reload();
  await eventually(clients(page, "holders"), ["third"]);
  const [third] = (await node.call("/api/v1/locks/ledger")).holders;
  await page.waitForResponse((response) => response.url().includes("/%6cedger?"));
  await node.release({ ...third, lock_key: "ledger" });
  await see(page, "This lock is free");
  await eventually(rows(page, "Recent holders", 0, 1), ["third|–"]);

  // If the node does not know when a holder got the lock, the time since the request is an upper bound.
  await page.route("**/%6cedger?*", (route) => route.fulfill({ json: { holders: [{ ...third, waited_ms: 61_000 }], waiters: [] } }));
  await see(page.locator(".holders"), /Held for\s*≤ 1m 1s/);
});

test("a tab that returns replays only recent events, and a hidden one holds no connection", async (t) => {
  const node = await startNode(t);
  await node.acquire("ledger", "first");
  const page = await open(t, node);
  const isWatch = (request) => request.url().includes("/watch?");
  await page.clock.install();
  await Promise.all([page.waitForResponse(isWatch), page.getByRole("link", { name: "ledger" }).click()]);

  // With the clock paused, no timer can close the stream.
  await page.clock.pauseAt(await page.evaluate(() => Date.now() + 2000));
  await Promise.all([page.waitForEvent("requestfailed", isWatch), setHidden(page, true)]);

  await page.route("**/%6cedger?*", (route) => route.fulfill({ json: { revision: 1_000_000, holders: [], waiters: [] } }));
  const [watch] = await Promise.all([page.waitForRequest(isWatch), setHidden(page, false)]);
  assert.match(watch.url(), /from=990001$/);
});

test("locks can be found by their holder, and spaces in names are visible", async (t) => {
  const node = await startNode(t);
  await node.acquire("a b", "web-1");
  await node.acquire("a b ", "", { metadata: "host=web-2" });
  await node.acquire("a\u00A0 b", "batch");
  await node.enqueue("a\u00A0 b", "web-3");
  const page = await open(t, node, "#/locks?sort=name");
  const names = rows(page, "Locks", 0);
  await eventually(names, ["a b", "a b\\u{20}", "a\\u{a0} b"]);
  await page.getByLabel("Holder", { exact: true }).fill("web-");
  await eventually(names, ["a b", "a b\\u{20}"]);
  await page.reload();
  await eventually(names, ["a b", "a b\\u{20}"]);
  await page.getByLabel("Holder", { exact: true }).fill("nobody");
  await page.keyboard.press("Enter");
  await see(page, "No matching locks");
});

test("a search accepts names as the list shows them", async (t) => {
  const node = await startNode(t);
  await node.acquire("job ", "web\t1");
  await node.acquire("job\\u{20}", "web-2");
  const page = await open(t, node, "#/locks?sort=name");
  const names = rows(page, "Locks", 0);
  const shown = ["job\\u{20}", "job\\u{5c}u{20}"];
  await eventually(names, shown);
  const prefix = page.getByLabel("Name prefix");
  for (const name of shown) {
    await prefix.fill(name);
    await eventually(names, [name]);
  }
  await prefix.fill("\\u{110000}");
  await see(page, "No matching locks");
  await prefix.fill("");
  await page.getByLabel("Holder", { exact: true }).fill("web\\u{9}");
  await eventually(names, ["job\\u{20}"]);
  await page.reload();
  await eventually(() => page.getByLabel("Holder", { exact: true }).inputValue(), "web\\u{9}");
});

test("joiners are escaped only if a reader cannot see their effect", async (t) => {
  const node = await startNode(t);
  const spelled = ["نامه\u200Cها", "می\u200Cخواهم", "👩\u200D💻", "👨🏽\u200D🚒", "ශ්\u200Dරී"];
  const disguised = ["pay\u200Croll", "pay\u200Droll", "کار\u200Cها", "نامه\u200C", "نام\u200Dها", "نامه\u200C\u200Cها", "🔒\u200D🔑", "👩\u200D💻\u200D"];
  await node.acquire(undefined, "holder", { keys: [...spelled, ...disguised] });
  const page = await open(t, node);
  const escaped = [
    "pay\\u{200c}roll", "pay\\u{200d}roll", "کار\\u{200c}ها", "نامه\\u{200c}", "نام\\u{200d}ها", "نامه\\u{200c}\\u{200c}ها", "🔒\\u{200d}🔑", "👩\u200D💻\\u{200d}",
  ];
  await eventually(async () => (await rows(page, "Locks", 0)()).sort(), [...spelled, ...escaped].sort());
  await page.getByLabel("Name prefix").fill(spelled[1]);
  await eventually(rows(page, "Locks", 0), [spelled[1]]);
});

test("a paused console sends no lock requests", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  await see(page, "No locks are held");
  await button(page, "Pause updates").click();
  await see(page, "Updates are paused");
  // The health checks go on, and less often than the list's requests.
  await page.waitForResponse("**/api/v1/check");
  let requests = 0;
  page.on("request", (request) => (requests += request.url().includes("/api/v1/locks")));
  await node.acquire("new", "client");
  await page.waitForResponse("**/api/v1/check");
  assert.equal(requests, 0);
  await button(page, "Resume updates").click();
  await eventually(rows(page, "Locks", 0), ["new"]);
});

test("a force-release works by keyboard alone, and needs a reason and a confirmation", async (t) => {
  const node = await startNode(t);
  await node.acquire("jobs/a", "other");
  const grant = await node.acquire("jobs/b", "stuck");
  await node.acquire("rest", "other");
  const next = await node.enqueue("jobs/b", "next");
  const page = await open(t, node);
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await see(page, "3 locks");
  await press("/");
  await page.keyboard.type("jobs/");
  await eventually(rows(page, "Locks", 0), ["jobs/b", "jobs/a"]);
  await press("ArrowDown", "ArrowDown", "ArrowUp", "Enter");
  await eventually(clients(page, "holders"), ["stuck"]);
  await press("Tab", "Tab");
  assert.equal(await focused(page)(), "Force-release stuck");

  const dialog = page.getByRole("dialog");
  await press("Enter");
  await see(dialog, "This does not stop the holder");
  await checkLooks(page);
  await press("Enter", "Space", "Enter");
  await see(dialog, "Enter a reason");
  await page.keyboard.type("second thoughts");
  await press("Escape");
  await dialog.waitFor({ state: "hidden" });
  assert.deepEqual(await node.queue("jobs/b"), ["stuck", "next"]);

  await press("Enter");
  await page.keyboard.type("the worker hangs");
  await press("Enter");
  await see(page, `Force-released token ${grant.fencing_token}.`);
  assert.equal((await next.response).status, 200);
  await eventually(clients(page, "holders"), ["next"]);
  await eventually(async () => node.log.includes("the worker hangs"), true);
  assert.ok(!node.log.includes("second thoughts"));

  await press("Escape");
  await page.locator("#lock-pane").waitFor({ state: "hidden" });
  assert.equal(await page.evaluate(() => document.activeElement.matches("#list a") && document.activeElement.textContent), "jobs/b");
});

test("a force-release hits only the entry that was confirmed", async (t) => {
  const node = await startNode(t);
  const grant = await node.acquire("ledger", "first");
  await node.enqueue("ledger", "second");
  const third = await node.enqueue("ledger", "third");
  const page = await open(t, node, "#/locks?lock=ledger");
  const confirm = async (action) => {
    await page.getByLabel("Reason").fill("test");
    await button(page, action).click();
  };

  await button(page, "Force-release first").click();
  await node.release(grant);
  await eventually(clients(page, "holders"), ["second"]);
  await confirm("Force-release");
  await see(page, "is no longer in the queue");
  assert.deepEqual(await node.queue("ledger"), ["second", "third"]);

  // The request takes effect, but its response is lost.
  await page.route("**/force-release", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await button(page, "Remove third").click();
  await confirm("Remove waiter");
  await see(page, "The outcome is unknown");
  await confirm("Remove waiter");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.equal((await third.response).status, 403);
  assert.deepEqual(await node.queue("ledger"), ["second"]);

  await node.acquire("delayed", "crashed", { lease_time_ms: 5000, lock_delay_ms: 600_000 });
  await page.getByRole("link", { name: "delayed" }).click();
  await button(page, "Lift delay…").click();
  await confirm("Lift delay");
  await see(page, "This lock is free");
});

test("the force-release dialog and the recent holders show all metadata", async (t) => {
  const node = await startNode(t);
  const metadata = (pod) => `service=order-settlement region=eu-west-1 deployment=order-settlement-7d9f8b6c5d\npod=${pod}`;
  for (const pod of ["a", "b"]) await node.acquire("ledger", "", { mode: "shared", metadata: metadata(pod) });
  const page = await open(t, node, "#/locks?lock=ledger");
  await page.getByRole("button", { name: "Force-release" }).last().click();
  assert.ok((await page.getByRole("dialog").innerText()).includes(metadata("b")));
  await checkLooks(page);
  await page.getByLabel("Reason").fill("test");
  await button(page, "Force-release").click();
  await see(page.getByRole("table", { name: "Recent holders" }), "pod=b");
});

test("a minimum hold shows its holder and its remainder, and can be lifted", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  await node.acquire("report", "cron", { lease_time_ms: 8000, hold_at_least_ms: 600_000, holder_name: "web-1:7", metadata: "run 12" });
  await page.goto(`${node.url}/ui/#/locks?lock=report`);
  await see(page, "Minimum left");
  await page.getByText(/stays unavailable for 9/).waitFor({ timeout: 30_000 });
  await see(page.locator("#lock"), "Taken by cron · web-1:7");
  await see(page.locator("#lock"), "run 12");
  await eventually(rows(page, "Locks", 0, 1), ["report|Minimum hold cron · web-1:7 run 12"]);
  await checkLooks(page);
  await button(page, "Lift minimum…").click();
  await see(page.getByRole("dialog"), "cron · web-1:7");
  await page.locator("#release-reason").fill("rerun");
  await page.locator("#release-submit").click();
  await see(page, "This lock is free");
});

test("tokens above 2^53 are not rounded", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  const token = "9007199254740993";
  await page.route("**/api/v1/locks/%62ig?*", (route) => route.fulfill({
    body: `{"holders":[{"client_id":"c","fencing_token":${token},"session_id":"1","metadata":"\\"fencing_token\\":1"}],"waiters":[]}`,
  }));
  await page.goto(`${node.url}/ui/#/locks?lock=big`);
  await see(page, '"fencing_token":1');
  await button(page, "Force-release c").click();
  await page.getByLabel("Reason").fill("test");
  await button(page, "Force-release").click();
  await see(page, `Token ${token} is no longer in the queue`);
});

test("names, client IDs and metadata stay text", async (t) => {
  const node = await startNode(t);
  const markup = `<img src=x onerror="alert(1)"><script>alert(2)</script>"'&amp;`;
  const names = [markup, "javascript:alert(3)", "acquire", "a/watch", "/a//b/", "a/../b", ".", "..", "?x=1&lock=y#z %41+", "__proto__", "锁🔒", "w".repeat(1024)];
  for (const [i, name] of names.entries()) await node.acquire(name, `${i}${markup}`, { metadata: `${markup}\n${"m".repeat(1000)}` });
  await node.acquire("abc\u202Etxt\n", "\u200Bclient");
  const page = await open(t, node);
  const link = (name) => page.getByRole("link", { name, exact: true });
  await link(markup).waitFor();
  await checkLooks(page);

  await link("abc\\u{202e}txt\\u{a}").click();
  await eventually(clients(page, "holders"), ["\\u{200b}client"]);
  for (const [i, name] of names.entries()) {
    await link(name).click();
    await eventually(clients(page, "holders"), [`${i}${markup}`]);
    assert.equal(await page.locator("#lock-title").textContent(), name);
    assert.ok((await page.locator(".metadata").textContent()).startsWith(`${markup}\nmmm`));
  }
  await checkLooks(page);

  await link(markup).click();
  await button(page, `Force-release 0${markup}`).click();
  await see(page.getByRole("dialog"), `0${markup}`);
  assert.equal(await page.locator(":is(main, dialog) :is(img, script)").count(), 0);
  await page.getByLabel("Reason").fill(markup);
  await button(page, "Force-release").click();
  await see(page, "This lock is free");
});

test("the browser enforces the Content-Security-Policy", async (t) => {
  const node = await startNode(t);
  const page = await open(t, node);
  await see(page, "No locks are held");
  const outcome = await page.evaluate(async (otherOrigin) => {
    const attempt = async (action) => Promise.resolve().then(action).then(() => "allowed", () => "blocked");
    document.body.setAttribute("style", "display: none");
    return {
      display: getComputedStyle(document.body).display,
      markup: await attempt(() => (document.createElement("div").innerHTML = "<b>text</b>")),
      script: await attempt(() => (document.createElement("script").text = "1")),
      request: await attempt(() => fetch(`${otherOrigin}/version`, { mode: "no-cors" })),
    };
  }, node.url.replace("127.0.0.1", "localhost"));
  assert.deepEqual(outcome, { display: "block", markup: "blocked", script: "blocked", request: "blocked" });
  await eventually(async () => page.faults.toSorted(),
    ["connect-src", "require-trusted-types-for", "require-trusted-types-for", "style-src-attr"].map((directive) => `violation: ${directive}`));
  page.faults.length = 0;
});

test("errors are shown, and the console recovers from them", async (t) => {
  const node = await startNode(t);
  await node.acquire("ledger", "holder");
  const page = await open(t, node, `#/locks?prefix=${"p".repeat(1025)}`);
  await see(page.getByRole("alert"), /prefix .*1024/);
  await page.getByLabel("Name prefix").fill("");
  await eventually(rows(page, "Locks", 0), ["ledger"]);

  await node.kill();
  await see(page, "Node unreachable");
  await see(page, /The node does not respond.*may be outdated/);
  assert.deepEqual(await rows(page, "Locks", 0)(), ["ledger"]);

  await node.launch();
  await see(page, /^Healthy/);
  await eventually(() => page.getByRole("alert").count(), 0);
});
