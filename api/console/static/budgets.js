// The load page: this node's budgets and their heaviest clients.

import { listBudgets } from "./api.js";
import { byId, h, render } from "./dom.js";
import { bytes, number } from "./format.js";
import { badge, needsAllKeys, resultView, table, userText } from "./parts.js";
import { Poller } from "./poll.js";

/** @import { Budget, BudgetClient } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Result } from "./poll.js" */

const inBytes = new Set(["requests", "responses", "small_responses", "peer_responses", "lock_reads", "lock_queues", "events", "event_queues"]);
const columns = [
  { title: "Budget", class: "mono" }, { title: "In use" }, { title: "Waiting", class: "number" }, { title: "Refused", class: "number" },
  { title: "Heaviest clients" },
];

const root = byId("budgets", HTMLElement);
const poller = new Poller({ load: listBudgets, show, intervalMs: 2000 });
let running = false;

/** @param {Result<{budgets: Budget[]}>} result */
function show(result) {
  if (result.error?.kind === "denied") {
    render(root, needsAllKeys("the load"));
    return;
  }
  render(root, ...resultView(result, ({ budgets }) => [
    h("p", { class: "muted" }, "Each node has its own budgets. Refusals are totals since this node started."),
    h("div", { class: "stacked" }, table("Budgets", columns, budgets.map(row))),
  ]));
}

/**
 * @param {Budget} budget
 * @returns {{key: string, cells: Child[]}}
 */
function row({ name, limit, used, waiting, refusals, heaviest }) {
  const amount = inBytes.has(name) ? bytes : number;
  return {
    key: name,
    cells: [
      name,
      // A single connection is already limited at 3/4 of a budget.
      h("div", {}, `${amount(used)} of ${amount(limit)}`,
        h("progress", { max: limit, value: used, class: used >= 0.75 * limit && "high", "aria-label": `Use of ${name}` })),
      waiting ? badge("warn", number(waiting)) : "0",
      number(refusals),
      heaviest.length ? h("ol", {}, ...heaviest.map((client) => clientItem(client, amount))) : "–",
    ],
  };
}

/**
 * @param {BudgetClient} client
 * @param {(n: number) => string} amount
 * @returns {HTMLElement}
 */
function clientItem({ user, address, held, waiting }, amount) {
  return h("li", {}, user && h("strong", {}, userText(user), " "), user || address ? userText(address) : "The server",
    h("span", { class: "muted" }, ` holds ${amount(held)}`, waiting > 0 && `, ${number(waiting)} waiting`));
}

/** @param {boolean} wanted */
export function showBudgets(wanted) {
  if (wanted === running) return;
  running = wanted;
  if (running) poller.start();
  else poller.stop();
}
