// Records the node's request rate and latency from its metrics, in bounded memory.

/**
 * @typedef {object} Counts
 * @property {Map<number, number>} buckets the number of requests that took at most so many seconds
 * @property {number} failed excludes refusals, which the console provokes when it probes permissions and history
 */
/** @typedef {Counts & {from: number, to: number, seconds: number}} Interval seconds excludes gaps between from and to */

export const maxIntervals = 240;
/** Over a shorter time, a few requests would look like a high rate. */
const minIntervalMs = 1000;

/**
 * @param {string} metrics
 * @returns {Counts}
 */
function parse(metrics) {
  /** @type {Counts} */
  const counts = { buckets: new Map(), failed: -Number(/^latchkey_request_refusals_total (\S+)$/m.exec(metrics)?.[1] ?? 0) };
  for (const [, labels = "", le, value] of metrics.matchAll(/^etcd_server_request_duration_seconds_bucket\{(.*),le="(.+)"\} (\S+)$/gm)) {
    if (labels.includes('type="Alarm"')) continue; // the console polls the alarms
    const bound = le === "+Inf" ? Infinity : Number(le);
    counts.buckets.set(bound, (counts.buckets.get(bound) ?? 0) + Number(value));
    if (bound === Infinity && labels.includes('success="false"')) counts.failed += Number(value);
  }
  return counts;
}

/**
 * Returns the sum or the difference of two counts.
 * @param {Counts} a
 * @param {1 | -1} sign
 * @param {Counts} b
 * @returns {Counts}
 */
function combine(a, sign, b) {
  const buckets = new Map(a.buckets);
  for (const [bound, n] of b.buckets) buckets.set(bound, (buckets.get(bound) ?? 0) + sign * n);
  return { buckets, failed: a.failed + sign * b.failed };
}

/**
 * @param {Counts} counts
 * @returns {number}
 */
export function total({ buckets }) {
  return buckets.get(Infinity) ?? 0;
}

/**
 * Estimates a quantile of the latency as Prometheus does.
 * @param {Counts} counts
 * @param {number} quantile
 * @returns {number | undefined} undefined without requests
 */
export function latencyMs(counts, quantile) {
  const rank = quantile * total(counts);
  if (!rank) return undefined;
  let lower = 0;
  let below = 0;
  for (const [upper, n] of counts.buckets) {
    if (upper === Infinity) break;
    if (n >= rank) return 1000 * (lower + ((upper - lower) * (rank - below)) / (n - below));
    lower = upper;
    below = n;
  }
  return 1000 * lower;
}

export class Traffic {
  /** @type {Interval[]} */
  intervals = [];
  /** @type {{counts: Counts, at: number, started: string | undefined} | undefined} */
  #last;

  /**
   * @param {string} metrics
   * @param {number} at in milliseconds
   */
  record(metrics, at) {
    const last = this.#last;
    if (last && Math.abs(at - last.at) < minIntervalMs) return;
    const counts = parse(metrics);
    const started = /^process_start_time_seconds (\S+)$/m.exec(metrics)?.[1];
    this.#last = { counts, at, started };
    // Counters of different processes are not comparable: the node restarted, or a load balancer chose another.
    if (!last || last.started !== started || total(counts) < total(last.counts) || at <= last.at) return;
    counts.failed = Math.max(counts.failed, last.counts.failed); // a scrape can have a refusal before it has the request
    if (this.intervals.length === maxIntervals) this.#mergeShortestPair();
    this.intervals.push({ ...combine(counts, -1, last.counts), from: last.at, to: at, seconds: (at - last.at) / 1000 });
  }

  #mergeShortestPair() {
    const spans = this.intervals.map(({ from }, i) => (this.intervals[i + 1]?.to ?? Infinity) - from);
    const shortest = spans.indexOf(Math.min(...spans));
    const [a, b] = this.intervals.slice(shortest);
    if (a && b) this.intervals.splice(shortest, 2, { ...combine(a, 1, b), from: a.from, to: b.to, seconds: a.seconds + b.seconds });
  }
}
