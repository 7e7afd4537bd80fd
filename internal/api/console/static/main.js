// Switches between the pages and the login, and runs the header.

import { showBudgets } from "./budgets.js";
import { byId, render } from "./dom.js";
import { visibleName } from "./format.js";
import { healthBadge, healthBanners, loadHealth } from "./health.js";
import { focusList, focusSearch, showList } from "./list.js";
import { showLock } from "./lock.js";
import { askForLogin } from "./login.js";
import { overview } from "./overview.js";
import { notice, resultView, userText } from "./parts.js";
import { Poller, setPaused } from "./poll.js";
import { closeRelease } from "./release.js";
import { currentRoute, locksUrl } from "./route.js";
import { currentLogin, sessionEvents, setLogin } from "./session.js";
import { showShards } from "./shards.js";
import { showUsage } from "./usage.js";

/** @import { Route } from "./route.js" */

const titles = { locks: "Locks", cluster: "Cluster", load: "Load", usage: "Usage" };

const pauseButton = byId("pause", HTMLButtonElement);
const logoutButton = byId("logout", HTMLButtonElement);

/** Undefined while the login form is shown. @type {Route | undefined} */
let shown;
let paused = false;

const health = new Poller({ load: loadHealth, show: showHealth, intervalMs: 3000, ignoresPause: true });

function showHealth() {
  render(byId("health", HTMLElement), healthBadge(health.result));
  render(byId("banners", HTMLElement), ...healthBanners(health.result),
    paused && notice("warn", "Updates are paused.", "Locks, shards and budgets may have changed since they were loaded."));
  render(byId("overview", HTMLElement), ...resultView(health.result, overview));
}

/** @param {Route | undefined} route */
function show(route) {
  const before = shown;
  shown = route;
  closeRelease();
  byId("nav", HTMLElement).hidden = byId("tools", HTMLElement).hidden = !route;
  for (const page of Object.keys(titles)) {
    byId(page, HTMLElement).hidden = page !== route?.page;
    byId(`nav-${page}`, HTMLElement).ariaCurrent = page === route?.page ? "page" : null;
  }
  const locks = route?.page === "locks" ? route : undefined;
  showList(locks);
  showLock(locks?.lock ?? "");
  showShards(route?.page === "cluster");
  showBudgets(route?.page === "load");
  showUsage(route?.page === "usage" ? route.under : undefined);
  if (locks && !locks.lock && before?.lock) focusList(before.lock);
  document.title = `${visibleName(locks?.lock ?? "") || (route ? titles[route.page] : "Log in")} · Latchkey`;
}

function enter() {
  const login = currentLogin();
  render(byId("user", HTMLElement), login && userText(login.name));
  logoutButton.hidden = !login;
  health.start();
  show(currentRoute());
}

/** @param {string} hint */
function leave(hint) {
  setLogin(undefined);
  pause(false);
  health.stop();
  show(undefined);
  askForLogin(hint, enter);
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
logoutButton.addEventListener("click", () => leave("You have logged out."));
pauseButton.addEventListener("click", () => pause(!paused));
byId("lock-close", HTMLButtonElement).addEventListener("click", closeLock);
window.addEventListener("hashchange", () => {
  if (shown) show(currentRoute());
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
