// The lower part of the cluster page: the keyspace, its shards and the running split or merge.

import { listShards } from "./api.js";
import { byId, h, render } from "./dom.js";
import { binary, bytes, number, visible } from "./format.js";
import { badge, needsAllKeys, notice, resultView, table, userText } from "./parts.js";
import { Poller } from "./poll.js";

/** @import { Replica, Reshard, Shard, Shards } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Result } from "./poll.js" */

// Below this load no shard gets the darkest shade, so that an idle cluster does not look hot.
const minFullScale = 100;

const root = byId("shards", HTMLElement);
const poller = new Poller({ load: listShards, show, intervalMs: 2000 });
let running = false;

/** @param {Result<Shards>} result */
function show(result) {
  if (result.error?.kind === "denied") {
    render(root, needsAllKeys("the shards"));
  } else {
    render(root, ...resultView(result, view));
  }
}

/**
 * @param {Shards} list
 * @returns {Child[]}
 */
function view({ shards, reshard, stale }) {
  return [
    stale && notice("warn", "Possibly outdated.", "The node could not confirm that its shard map is current."),
    reshard && reshardView(reshard),
    keyspace(shards, reshard),
    h("p", { class: "muted legend" }, "The keyspace in key order. Wider shards store more data, and shards with a stronger color serve more requests.",
      !reshard && " No split or merge is running."),
    shardsTable(shards),
  ];
}

/**
 * @param {Reshard} reshard
 * @returns {HTMLElement}
 */
function reshardView({ sources, targets, copied_bytes: copied, total_bytes: total, throttled }) {
  const title = sources.length > 1
    ? `Merging shards ${sources.join(", ")} into ${targets.join(", ")}.`
    : `Splitting shard ${sources.join(", ")} into ${targets.join(", ")}.`;
  return notice("plain", title, `Copied ${bytes(copied)} of about ${bytes(total)}.`,
    throttled && " Writes are slowed down so that the copy catches up.",
    h("progress", { max: Math.max(total, 1), value: copied, "aria-label": "Data copied" }));
}

/**
 * @param {string | undefined} text
 * @param {string} base64
 * @param {string} unbounded
 * @returns {HTMLElement}
 */
function boundary(text, base64, unbounded) {
  return base64 ? userText(text ?? binary(base64)) : h("span", { class: "unbounded" }, unbounded);
}

/**
 * @param {Replica} replica
 * @returns {string}
 */
function replicaName(replica) {
  const role = replica.joining ? "joining" : replica.leaving ? "leaving" : replica.learner && "learner";
  return visible(replica.name || replica.member_id) + (role ? ` (${role})` : "");
}

/**
 * @param {Shard[]} shards
 * @param {Reshard | undefined} reshard
 * @returns {HTMLElement}
 */
function keyspace(shards, reshard) {
  const largest = Math.max(1, ...shards.map((shard) => shard.bytes));
  const busiest = Math.max(minFullScale, ...shards.map((shard) => shard.writes_per_second));
  return h("ol", { class: "keyspace", "aria-label": "Keyspace" }, ...shards.map((shard) =>
    h("li", {
      "data-key": shard.id,
      class: reshard?.sources.includes(shard.id) && "moving",
      style: `flex-grow: ${1 + (100 * shard.bytes) / largest}; --load: ${Math.round((100 * shard.writes_per_second) / busiest) / 100}`,
    },
    h("span", { class: "mono" }, boundary(shard.start, shard.start_base64, "start")),
    h("strong", {}, `${number(Math.round(shard.writes_per_second))} writes/s`),
    h("span", {}, `Shard ${shard.id} · `, shard.leader ? userText(replicaName(shard.leader)) : "no leader"))));
}

/**
 * @param {Shard[]} shards
 * @returns {HTMLElement}
 */
function shardsTable(shards) {
  const columns = [
    { title: "Shard" }, { title: "From", class: "mono" }, { title: "Up to", class: "mono" }, { title: "Leader" }, { title: "Replicas" },
    { title: "Keys", class: "number" }, { title: "Size", class: "number" }, { title: "Writes/s", class: "number" },
  ];
  return h("div", { class: "stacked", "data-key": "table" }, table("Shards", columns, shards.map((shard) => ({
    key: String(shard.id),
    cells: [
      String(shard.id),
      boundary(shard.start, shard.start_base64, "start"),
      boundary(shard.end, shard.end_base64, "end"),
      shard.leader ? userText(replicaName(shard.leader)) : badge("bad", "No leader"),
      userText((shard.replicas ?? []).map(replicaName).join(", ")),
      number(shard.keys),
      bytes(shard.bytes),
      number(shard.writes_per_second),
    ],
  }))));
}

/** @param {boolean} wanted */
export function showShards(wanted) {
  if (wanted === running) return;
  running = wanted;
  if (running) poller.start();
  else poller.stop();
}

export function focusShards() {
  const title = byId("shards-title", HTMLElement);
  title.focus();
  title.scrollIntoView();
}
