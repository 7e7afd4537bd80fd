import assert from "node:assert/strict";
import { test } from "node:test";

import { Clock } from "../dist/clock.js";
import { Deadline } from "../dist/deadline.js";

const MINUTE = 60_000;

/** Returns a system whose boot clock is seen through `report`. */
function system(report = (boot) => boot - (boot % 10)) {
  const time = { running: 5000, suspended: 0, stepped: 0, report };
  const sources = {
    monotonic: () => time.running,
    wall: () => 1e12 + time.running + time.suspended + time.stepped,
    boot: () => time.report(100_234 + time.running + time.suspended),
  };
  const writer = Clock.start(sources);
  const reader = new Clock(writer.memory, sources);
  /** Applies a change after 100 ms, and returns the further time that the clock has counted. */
  const count = (change) => {
    const before = writer.update();
    time.running += 100;
    for (const [kind, amount] of Object.entries(change)) time[kind] += amount;
    const early = reader.read();
    assert.deepEqual([writer.update(), reader.read()], [early, early], "both threads agree");
    return early - before - 100;
  };
  return { time, count };
}

function assertWithin(value, min, max) {
  assert.ok(value >= min && value <= max, `${value} is not from ${min} to ${max}`);
}

test("the clock counts a suspend, and ignores a step of the wall clock", () => {
  const { count } = system();
  assert.equal(count({}), 0);
  assertWithin(count({ stepped: MINUTE }), 0, 20);
  assertWithin(count({ stepped: -MINUTE }), 0, 20);
  assertWithin(count({ suspended: MINUTE }), MINUTE, MINUTE + 20);
  assertWithin(count({ suspended: MINUTE, stepped: -2 * MINUTE }), MINUTE - 10, MINUTE + 20);
});

for (const [name, report] of Object.entries({
  "is missing": () => 0,
  "stands still": () => 124_080,
  "has whole seconds": (boot) => boot - (boot % 1000),
  "counts from the start of a container": (boot) => boot - 100_004,
})) {
  test(`a suspend counts in full if the boot clock ${name}`, () => {
    const { count } = system(report);
    for (const suspended of [400, 1600, MINUTE]) assertWithin(count({ suspended }), suspended, suspended + 1000);
  });
}

test("a suspend counts if the boot clock changes its origin", () => {
  const { time, count } = system();
  time.report = (boot) => boot - 100_004;
  assert.equal(count({ suspended: MINUTE }), MINUTE);
});

test("without a boot clock, a step back hides no later suspend", () => {
  const { count } = system(() => 0);
  assert.equal(count({ stepped: -MINUTE }), 0);
  assert.equal(count({ suspended: MINUTE }), MINUTE);
});

test("a loss that one thread has seen is final for both", () => {
  const worker = Deadline.allocate();
  const application = new Deadline(worker.block, worker.index);
  worker.extend(100);
  assert.equal(application.check(99), undefined);
  assert.equal(application.check(100), "expired");
  worker.extend(200);
  worker.lose("taken");
  assert.equal(worker.check(0), "expired");
});
