// Drives Chromium.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { longWaitMs } from "./server.js";

const executablePath = process.env.CHROMIUM ?? process.env.PATH.split(delimiter).map((dir) => join(dir, "chromium")).find(existsSync);
assert.ok(executablePath, "chromium is not on PATH; install it or set CHROMIUM");

// Users have the back/forward cache on, whereas Playwright turns it off. The name other.test leads to the test's node.
const browser = await chromium.launch({
  executablePath,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP other.test 127.0.0.1"],
  ignoreDefaultArgs: ["--disable-back-forward-cache"],
  timeout: longWaitMs,
});
after(() => browser.close());

/** Returns a browser profile, whose tabs share their storage. */
export async function newProfile(t) {
  const context = await browser.newContext();
  context.setDefaultTimeout(longWaitMs);
  t.after(() => context.close());
  return context;
}

/**
 * Opens the console. The test fails if the page throws, opens an alert, violates its policy or
 * requests another origin, unless the test takes that out of page.faults.
 */
export async function open(t, node, fragment = "") {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, ignoreHTTPSErrors: true });
  page.setDefaultTimeout(longWaitMs);
  page.faults = [];
  page.on("pageerror", (error) => page.faults.push(`exception: ${error.message}`));
  page.on("dialog", (dialog) => page.faults.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("request", (request) => request.url().startsWith(node.url) || page.faults.push(`request: ${request.url()}`));
  await page.exposeFunction("reportViolation", (directive) => page.faults.push(`violation: ${directive}`));
  await page.addInitScript(() => document.addEventListener("securitypolicyviolation", (event) => window.reportViolation(event.effectiveDirective)));
  t.after(async () => {
    await page.close();
    assert.deepEqual(page.faults, []);
  });
  await page.goto(`${node.url}/ui${fragment}`);
  return page;
}

/** Waits until a text is visible. */
export function see(scope, text) {
  return scope.getByText(text).filter({ visible: true }).first().waitFor();
}

export function button(page, name) {
  return page.getByRole("button", { name, exact: true });
}

export async function logIn(page, name, password = `${name}-password`) {
  await page.getByLabel("User", { exact: true }).fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Tells the page that its tab is hidden or visible. */
export function setHidden(page, hidden) {
  return page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);
}

/** Returns a function that reads some columns of a table. */
export function rows(page, label, ...columns) {
  return () => page.locator(`table[aria-label="${label}"] tbody tr`).evaluateAll(
    (trs, columns) => trs.map((tr) => columns.map((i) => tr.cells[i].textContent).join("|")), columns);
}

/** Returns a function that reads the client IDs of the open lock's holders or waiters. */
export function clients(page, kind) {
  return () => page.locator(`#lock .${kind} .client bdi`).allTextContents();
}

/** Returns the elements whose content is wider than they are. */
function overflows(page) {
  return page.evaluate(() => [...document.querySelectorAll("html, .card, dialog")].flatMap((box) => {
    const limit = box.getBoundingClientRect().right - parseFloat(getComputedStyle(box).paddingRight);
    const wide = box.scrollWidth > box.clientWidth || [...box.querySelectorAll("table")].some((table) => table.getBoundingClientRect().right > limit + 1);
    return wide && box.checkVisibility() ? [box.id || box.querySelector("h2")?.textContent || box.tagName] : [];
  }));
}

/** Checks the current view for accessibility in both color schemes, and for overflow at the narrow end of each layout. */
export async function checkLooks(page) {
  await page.evaluate(axe.source);
  const violations = () => page.evaluate(async () => (await window.axe.run({ runOnly: ["wcag2a", "wcag2aa"], preload: false })).violations
    .flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)));
  assert.deepEqual(await violations(), []);
  const viewport = page.viewportSize();
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 360, height: 740 });
  assert.deepEqual(await violations(), []);
  for (const width of [360, 700, 900, 1000]) {
    await page.setViewportSize({ width, height: 740 });
    assert.deepEqual(await overflows(page), [], `at ${width} px`);
  }
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(viewport);
}
