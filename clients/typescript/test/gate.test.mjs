import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";

import { Aborter } from "../dist/worker/aborter.js";
import { Gate } from "../dist/worker/gate.js";

const limit = { deadline: () => Infinity };
const patience = () => 60_000;
const isPending = (promise) => Promise.race([promise.then(() => false), turn(true)]);

test("a gate admits nothing while a higher one has a queue", async () => {
  const renewals = new Gate(1, patience);
  const newCalls = new Gate(1, patience, [renewals]);
  const leave = await renewals.enter(limit);
  const [renewal, newCall] = [renewals.enter(limit), newCalls.enter(limit)];
  assert.ok(await isPending(newCall));
  leave();
  (await newCall)();
  (await renewal)();
});

test("a slot that meets an aborted waiter goes to the next, and is freed only once", async () => {
  const gate = new Gate(1, patience);
  const caller = new Aborter();
  const leave = await gate.enter(limit);
  const aborted = assert.rejects(gate.enter({ ...limit, signal: caller }));
  const [second, third] = [gate.enter(limit), gate.enter(limit)];
  caller.abort();
  leave();
  leave();
  await aborted;
  assert.ok(await isPending(third));
  (await second)();
  (await third)();
});

test("a stalled operation loses its slot", async () => {
  const gate = new Gate(1, () => 1);
  await gate.enter(limit);
  assert.equal(typeof (await gate.enter(limit)), "function");
});
