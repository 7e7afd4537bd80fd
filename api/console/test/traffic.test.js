import assert from "node:assert/strict";
import { test } from "node:test";
import { latencyMs, maxIntervals, total, Traffic } from "../static/traffic.js";

/** Returns the metrics of a process whose requests all took between 1 and 2 seconds. */
function metrics(started, requests) {
  const bucket = (le, n) => `etcd_server_request_duration_seconds_bucket{success="true",type="Txn",le="${le}"} ${n}`;
  return [`process_start_time_seconds ${started}`, bucket(1, 0), bucket(2, requests), bucket("+Inf", requests)].join("\n");
}

test("a long recording is bounded and keeps its start", () => {
  const traffic = new Traffic();
  for (let i = 0; i < 5000; i++) traffic.record(metrics(1, 30 * i), 3000 * i);
  assert.equal(traffic.intervals.length, maxIntervals);
  assert.equal(traffic.intervals[0].from, 0);
  for (const interval of traffic.intervals) assert.deepEqual([total(interval) / interval.seconds, latencyMs(interval, 0.5)], [10, 1500]);
});

test("the counters of another process cause no spike", () => {
  const traffic = new Traffic();
  for (const [i, sample] of [metrics(1, 5), metrics(2, 9000), metrics(3, 1), metrics(3, 8)].entries()) traffic.record(sample, 1000 * i);
  assert.deepEqual(traffic.intervals.map(total), [7]);
});

test("a sample right after another causes no spike", () => {
  const traffic = new Traffic();
  for (const [requests, at] of [[0, 0], [5, 10], [30, 3000]]) traffic.record(metrics(1, requests), at);
  assert.deepEqual(traffic.intervals.map((interval) => total(interval) / interval.seconds), [10]);
});
