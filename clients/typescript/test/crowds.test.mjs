import assert from "node:assert/strict";
import { test } from "node:test";

import { Crowds } from "../dist/worker/crowds.js";

test("a waiter is far back while 128 earlier ones wait for the same lock", () => {
  const crowds = new Crowds();
  const waiters = Array.from({ length: 130 }, () => ({}));
  const other = {};
  for (const waiter of waiters) crowds.join("a", waiter);
  crowds.join("b", other);
  const countFarBack = () => waiters.filter((waiter) => crowds.isFarBack("a", waiter)).length;
  assert.equal(countFarBack(), 2);
  assert.ok(!crowds.isFarBack("b", other));
  crowds.leave("a", waiters.shift());
  assert.equal(countFarBack(), 1);
  assert.ok(crowds.isFarBack("a", waiters.at(-1)));
});
