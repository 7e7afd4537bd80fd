import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";

import { Aborter } from "../dist/worker/aborter.js";
import { Trust } from "../dist/worker/trust.js";

const signal = new Aborter();
const DIFFERENT = { code: "wrong_cluster", message: /different clusters/ };

/** Returns fake nodes that name the given clusters, in fake time. A node without a cluster is silent. */
function setUp(t, ...clusters) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const nodes = clusters.map((clusterId, i) => ({
    name: `node${i}`,
    clusterId,
    asked: 0,
    send() {
      this.asked++;
      return this.clusterId ? Promise.resolve({ clusterId: this.clusterId }) : new Promise(() => undefined);
    },
  }));
  const trust = new Trust({ all: nodes, hosts: [{ endpoints: nodes, resolve: async () => undefined }] });
  const pass = async (milliseconds) => {
    await turn();
    suspend(milliseconds);
    t.mock.timers.tick(milliseconds);
    await turn();
  };
  /** Checks a session that the first node has opened. */
  const open = async () => {
    const [endpoint] = nodes;
    trust.observe(endpoint, endpoint.clusterId);
    const [checked] = await Promise.allSettled([trust.require({ endpoint, clusterId: endpoint.clusterId, latency: 0 }, signal), pass(250)]);
    if (checked.status === "rejected") throw checked.reason;
  };
  return { nodes, trust, open, pass };
}

test("calls share one survey, and ask a silent address again once per minute", async (t) => {
  const { nodes, open, pass } = setUp(t, "a", "a", undefined);
  const asked = () => nodes.map((node) => node.asked);
  await Promise.all([open(), open()]);
  await open();
  assert.deepEqual(asked(), [0, 1, 1]);
  nodes[2].clusterId = "b";
  await pass(60_000);
  await open();
  assert.deepEqual(asked(), [0, 1, 2]);
  await assert.rejects(open(), { message: /cluster a has node0, node1; cluster b has node2/ });
});

test("surveys back off while there are two clusters", async (t) => {
  const { nodes, open } = setUp(t, "a", "b");
  for (let i = 0; i < 40; i++) await assert.rejects(open(), DIFFERENT);
  assert.ok(nodes[1].asked > 1 && nodes[1].asked < 10, `${nodes[1].asked} surveys`);
});

test("an address keeps its record for ten minutes of silence", async (t) => {
  const { nodes, open, pass } = setUp(t, "a", "b");
  await assert.rejects(open(), DIFFERENT);
  nodes[1].clusterId = undefined;
  for (const minutes of [60, 9]) {
    await pass(minutes * 60_000);
    await assert.rejects(open(), DIFFERENT);
  }
  await pass(60_000);
  await open();
});

for (const oldResponds of [false, true]) {
  test(`a cluster is ${oldResponds ? "not " : ""}replaced if its other address is ${oldResponds ? "slow" : "silent"}`, async (t) => {
    const { nodes, trust, open, pass } = setUp(t, "old", "old");
    await open();
    await pass(1000);
    nodes[0].clusterId = "new";
    nodes[1].clusterId = undefined;
    await assert.rejects(open(), DIFFERENT);
    if (oldResponds) trust.observe(nodes[1], "old");
    await pass(10_000);
    await (oldResponds ? assert.rejects(open(), DIFFERENT) : open());
    assert.equal(trust.isReplaced("old"), !oldResponds);
  });
}
