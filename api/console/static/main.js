// Switches between the pages and the login, and runs the header.

import { getCheck } from "./api.js";
import { showBudgets } from "./budgets.js";
import { byId, h, render } from "./dom.js";
import { showExpiries } from "./expiries.js";
import { findings } from "./findings.js";
import { visibleName } from "./format.js";
import { currentHealth, healthBadge } from "./health.js";
import { focusList, focusSearch, showList } from "./list.js";
import { showLock } from "./lock.js";
import { askForLogin } from "./login.js";
import { loadOverview, overview, statusErrors } from "./overview.js";
import { notice, resultView, userText } from "./parts.js";
import { plots } from "./plots.js";
import { hurry, Poller, setPaused } from "./poll.js";
import { closeRelease } from "./release.js";
import { claimRoute, currentRoute, locksUrl, resetRoute, shardsUrl } from "./route.js";
import { currentLogin, endSession, forgetLogin, sessionEvents } from "./session.js";
import { focusShards, showShards } from "./shards.js";
import { resetUsage, showUsage } from "./usage.js";

/** @import { Route } from "./route.js" */

const titles = { locks: "Locks", expiries: "Expiries", cluster: "Cluster", load: "Load", usage: "Usage" };

const pauseButton = byId("pause", HTMLButtonElement);
const logoutButton = byId("logout", HTMLButtonElement);

/** Undefined while the login form is shown. @type {Route | undefined} */
let shown;
let paused = false;
/** Whether the node's last status request found no leader, or had no response. */
let troubled = false;

const status = new Poller({ load: loadOverview, show: showStatus, intervalMs: 1000, maxPauseMs: 3000, ignoresPause: true });
// A slow check is waiting for a silent member, which is no reason to back off. The node limits how often it checks.
const check = new Poller({ load: getCheck, show: showHealth, intervalMs: 3000, maxPauseMs: 3000, ignoresPause: true });
/** These run on every page. */
const pollers = [status, check, plots];

function showStatus() {
  const { data, error, overdue } = status.result;
  const before = troubled;
  troubled = Boolean(error || overdue || (data && !data.status.leader));
  showHealth();
  // A view that refreshes rarely would look current until its next request.
  if (troubled !== before) hurry();
}

function showHealth() {
  const health = currentHealth(check.result, status.result);
  render(byId("health", HTMLElement), h("a", { href: "#/cluster" }, healthBadge(health)));
  render(byId("banners", HTMLElement),
    ...(!health.data || health.leaderless ? statusErrors(status.result) : []),
    ...(health.data ? findings(health.data, shown?.page, status.result.data) : []),
    paused && notice("warn", "Updates are paused.", "Locks, expiries, shards and budgets may have changed since they were loaded."));
  render(byId("overview", HTMLElement), ...resultView(status.result, (data) => overview(data, health)));
}

/** @param {Route | undefined} route */
function show(route) {
  const before = shown;
  shown = route;
  closeRelease();
  const leftPage = before && before.page !== route?.page && byId(before.page, HTMLElement).contains(document.activeElement);
  byId("nav", HTMLElement).hidden = byId("tools", HTMLElement).hidden = !route;
  for (const page of Object.keys(titles)) {
    byId(page, HTMLElement).hidden = page !== route?.page;
    byId(`nav-${page}`, HTMLElement).ariaCurrent = page === route?.page ? "page" : null;
  }
  const locks = route?.page === "locks" ? route : undefined;
  showHealth();
  showList(locks);
  showLock(locks?.lock ?? "");
  showExpiries(route?.page === "expiries" ? route : undefined);
  showShards(route?.page === "cluster");
  showBudgets(route?.page === "load");
  showUsage(route?.page === "usage" ? route.under : undefined);
  if (locks && !locks.lock && before?.lock) focusList(before.lock);
  if (route && leftPage) focusPage(route);
  if (location.hash === shardsUrl) focusShards();
  document.title = `${visibleName(locks?.lock ?? "") || (route ? titles[route.page] : "Log in")} · Latchkey`;
}

/**
 * Moves the focus to a page's heading. An open lock has taken the focus already.
 * @param {Route} route
 */
function focusPage({ page, lock }) {
  if (!lock) byId(page, HTMLElement).querySelector("h1")?.focus();
}

function showCurrent() {
  const login = currentLogin();
  if (login) claimRoute(login.name);
  show(currentRoute());
}

function enter() {
  const login = currentLogin();
  render(byId("user", HTMLElement), login && userText(login.name));
  logoutButton.hidden = !login;
  for (const poller of pollers) poller.start();
  showCurrent();
}

/** @param {string} hint */
function leave(hint) {
  forgetLogin();
  for (const poller of pollers) poller.stop();
  show(undefined);
  pause(false);
  resetUsage();
  render(byId("user", HTMLElement));
  askForLogin(hint, () => {
    enter();
    if (shown) focusPage(shown);
  });
}

function showLoggedOut() {
  resetRoute();
  leave("You have logged out.");
}

/** @param {boolean} value */
function pause(value) {
  paused = value;
  setPaused(paused);
  render(pauseButton, paused ? "Resume updates" : "Pause updates");
  showHealth();
}

function closeLock() {
  location.assign(locksUrl({ lock: "" }));
}

sessionEvents.addEventListener("rejected", () => {
  if (shown) leave(currentLogin() ? "Your login has expired. Log in again to continue." : "This cluster requires a user and a password.");
});
sessionEvents.addEventListener("ended", showLoggedOut);
logoutButton.addEventListener("click", () => {
  endSession();
  showLoggedOut();
});
pauseButton.addEventListener("click", () => pause(!paused));
byId("lock-close", HTMLButtonElement).addEventListener("click", closeLock);
window.addEventListener("hashchange", () => {
  if (shown) showCurrent();
});
document.addEventListener("keydown", (event) => {
  const { target, key } = event;
  if (shown?.page !== "locks" || target instanceof HTMLInputElement || document.querySelector("dialog[open]")) return;
  if (key === "Escape" && shown.lock) closeLock();
  if (key === "/" && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    focusSearch();
  }
});

enter();
