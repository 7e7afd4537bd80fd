import { suspend } from "./hooks.mjs";

import assert from "node:assert/strict";
import { test } from "node:test";

import { Heap } from "../dist/worker/heap.js";
import { IdleSessions } from "../dist/worker/sessions.js";
import { now } from "../dist/worker/time.js";

const ttl = 600_000;
const session = (id, start = "", end = "") => ({ id, ttl, renewed: now(), clusterId: "c", span: { start, end } });

test("the pool returns the newest session whose span has the lock's bytes", () => {
  const pool = new IdleSessions();
  const take = (name) => pool.take(name, ttl, "c")?.id;
  pool.put(session("wide"), ttl);
  pool.put(session("narrow", "a/", "b/"), ttl);
  pool.put(session("high", "\xf0"), ttl);
  assert.deepEqual(["a", "\uffff", "b", "😀"].map(take), ["narrow", "wide", undefined, "high"]);
  pool.put(session("foreign"), ttl);
  assert.equal(pool.take("a", ttl, "other"), undefined);
});

test("a full pool takes no session until its old ones are stale", () => {
  for (const [limit, ttlOf] of [[16_384, () => ttl], [256, (i) => ttl + i]]) {
    const pool = new IdleSessions();
    for (let i = 0; i < limit; i++) pool.put(session("old"), ttlOf(i));
    const offer = () => {
      pool.put(session("new"), 1);
      return pool.take("a", 1, "c")?.id;
    };
    assert.equal(offer(), undefined);
    suspend(0.4 * ttl);
    assert.equal(offer(), "new");
  }
});

test("the heap of alarms keeps its order through removals", () => {
  const heap = new Heap();
  const items = Array.from({ length: 500 }, (_, i) => ({ key: (i * 7919) % 251, index: -1 }));
  for (const item of items) heap.add(item);
  const { kept, removed } = Object.groupBy(items, (_, i) => (i % 3 === 0 ? "removed" : "kept"));
  for (const item of [...removed, ...removed]) heap.remove(item);
  const keys = [];
  for (; heap.first; heap.remove(heap.first)) keys.push(heap.first.key);
  assert.deepEqual(keys, kept.map(({ key }) => key).sort((a, b) => a - b));
});
