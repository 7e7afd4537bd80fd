import assert from "node:assert/strict";
import { test } from "node:test";
import { button, logIn, newProfile, see } from "./browser.js";
import { eventually, startNode } from "./server.js";

/** Reads a tab's state without locators, which do not follow a page that returns from the back/forward cache. */
function stateOf(session) {
  const expression = `({
    path: location.pathname,
    cached: Boolean(window.cached),
    loginForm: Boolean(document.getElementById("login")?.checkVisibility()),
    namesLock: document.body.textContent.includes("payroll"),
  })`;
  return async () => (await session.send("Runtime.evaluate", { expression, returnByValue: true })).result.value;
}

/** Opens the console as root, at a node on which the lock payroll is held. */
async function openAsRoot(t) {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth();
  await node.acquire("payroll", "holder");
  const profile = await newProfile(t);
  const page = await profile.newPage();
  await page.goto(`${node.url}/ui/`);
  await logIn(page, "root");
  await see(page, "payroll");
  return { node, profile, page };
}

test("a logout ends the session in every tab", async (t) => {
  const { node, profile, page } = await openAsRoot(t);
  // A tab that a page opens gets a copy of its session storage, as a duplicated tab does.
  const duplicate = async () => {
    const [tab] = await Promise.all([profile.waitForEvent("page"), page.evaluate(() => void window.open(location.href))]);
    await see(tab, "payroll");
    return tab;
  };
  const [open, away] = [await duplicate(), await duplicate()];
  await away.goto(`${node.url}/version`);
  await button(page, "Log out").click();
  await see(open, "You have logged out");
  assert.doesNotMatch(await open.locator("body").textContent(), /payroll/);

  // A new login does not revive the copies of the old one.
  await logIn(page, "root");
  await see(page, "payroll");
  await away.goto(`${node.url}/ui/`);
  await see(away, "This cluster requires a user and a password");
});

test("the Back button does not undo a logout", async (t) => {
  const { node, profile, page } = await openAsRoot(t);
  const session = await profile.newCDPSession(page);
  const state = stateOf(session);
  const back = () => session.send("Runtime.evaluate", { expression: "history.back()" });
  await page.evaluate(() => window.addEventListener("pageshow", (event) => (window.cached = event.persisted)));
  await page.goto(`${node.url}/metrics`);
  await page.goto(`${node.url}/ui/`);
  await button(page, "Log out").click();
  await back();
  await eventually(async () => (await state()).path, "/metrics");
  await back();
  await eventually(state, { path: "/ui/", cached: true, loginForm: true, namesLock: false });
});

test("a page at a name that the node does not know gets nothing", async (t) => {
  const node = await startNode(t);
  const page = await (await newProfile(t)).newPage();
  await page.goto(`http://other.test:${new URL(node.url).port}/ui/`);
  await see(page, "to --cors");
  const results = await page.evaluate(async () => [
    (await fetch("/api/v1/locks", { referrerPolicy: "no-referrer", headers: { "Accept-Language": "", "User-Agent": "node" } })).status,
    (await fetch("/v3/kv/range", { method: "POST", body: '{"key":"YQ=="}' })).status,
    await new Promise((resolve) => {
      const socket = new WebSocket(`ws://${location.host}/v3/watch`);
      socket.onopen = socket.onerror = (event) => resolve(event.type);
    }),
  ]);
  assert.deepEqual(results, [421, 421, "error"]);
});
