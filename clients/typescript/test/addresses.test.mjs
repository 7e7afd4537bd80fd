import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import dns from "node:dns";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";

import { Addresses } from "../dist/worker/addresses.js";
import { Cluster } from "../dist/worker/cluster.js";

test("a name keeps its addresses until a lookup returns others", async (t) => {
  const lookups = [];
  t.mock.method(dns.promises, "lookup", () => new Promise((resolve, reject) => lookups.push({ resolve, reject })));
  const addresses = new Addresses(["http://nodes.test:1", "http://127.0.0.9:1"], undefined);
  const cluster = new Cluster(addresses, undefined);
  const hosts = () => addresses.all.map(({ address }) => Number(address.split(".")[3]));
  const respond = (...found) => {
    lookups.shift().resolve(found.map((host) => ({ address: `127.0.0.${host}` })));
    return turn();
  };
  const refreshAfter = (milliseconds) => {
    suspend(milliseconds);
    addresses.refresh(false);
    return lookups.length;
  };

  assert.equal(refreshAfter(0), 1);
  await respond(1, 2);
  assert.deepEqual(hosts(), [1, 9, 2]);
  assert.equal(refreshAfter(5000), 0);
  assert.equal(refreshAfter(30_000), 1);
  assert.equal(refreshAfter(30_000), 1, "a stalled lookup is not repeated");
  lookups.shift().reject(new Error("no response"));
  await turn();
  assert.deepEqual(hosts(), [1, 9, 2]);

  suspend(2000);
  cluster.after(cluster.preferred); // a failed request
  await respond(3, 2);
  assert.deepEqual(hosts(), [2, 9, 3]);
  assert.equal(cluster.preferred.name, "http://nodes.test:1 (127.0.0.2)");
});
