import assert from "node:assert/strict";
import { test } from "node:test";
import { button, clients, open, rows, see } from "./browser.js";
import { base64, eventually, startNode } from "./server.js";

const hasFocus = (locator) => eventually(() => locator.evaluate((element) => element === document.activeElement), true);

test("the keyboard focus moves to a neighbor when its row disappears", async (t) => {
  const node = await startNode(t);
  const grants = {};
  for (const name of ["a", "b", "c"]) grants[name] = await node.acquire(name, "holder");
  const page = await open(t, node);
  const link = (name) => page.getByRole("link", { name, exact: true });

  await link("b").focus();
  await node.release(grants.b);
  await eventually(rows(page, "Locks", 0), ["a", "c"]);
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "c");
  await node.release(grants.c);
  await hasFocus(link("a"));
  await node.release(grants.a);
  await hasFocus(page.locator("#list-title"));

  for (const client of ["first", "second", "third"]) grants[client] = await node.acquire("pool", client, { mode: "shared" });
  await link("pool").waitFor();
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await button(page, "Force-release first").focus();
  await node.release(grants.first);
  // Enter must not open the dialog for a holder that the user did not choose.
  await hasFocus(page.locator(".holders li", { hasText: "second" }));
  await page.keyboard.press("Tab");
  await hasFocus(button(page, "Force-release second"));

  await page.keyboard.press("Enter");
  await node.release(grants.second);
  await eventually(clients(page, "holders"), ["third"]);
  await page.keyboard.press("Escape");
  await hasFocus(page.locator("#lock-title"));
});

test("the keyboard focus survives when a control or a page disappears", async (t) => {
  const node = await startNode(t);
  for (let i = 0; i < 51; i++) await node.acquire("pool", `reader ${i}`, { mode: "shared" });
  await node.call("/v3/kv/put", { key: base64("jobs/a") });
  const page = await open(t, node, "#/locks?lock=pool");
  await button(page, "Show more").press("Enter");
  await hasFocus(page.locator(".holders li", { hasText: "reader 50" }));

  await page.getByRole("link", { name: "Usage" }).click();
  await page.getByRole("link", { name: "jobs/" }).first().press("Enter");
  await see(page, "jobs/a");
  await hasFocus(page.locator("#usage-title"));

  await page.getByRole("link", { name: "Load" }).click();
  await page.getByRole("link", { name: "Locks" }).click();
  await page.getByLabel("Name prefix").waitFor(); // focus does not wait, and has no effect while the page is hidden
  await page.getByLabel("Name prefix").focus();
  await page.goBack();
  await hasFocus(page.locator("#load-title"));
});
