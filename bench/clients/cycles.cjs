// Measures the TypeScript client's lock cycles in a closed loop, and prints "CYCLES SECONDS CPU_SECONDS".
//
//   node cycles.cjs ENDPOINTS WORK CALLERS SECONDS
//
// NODE_PATH must lead to latchkey-client, or for the work "rival" to npm's etcd3.

"use strict";

const TTL_SECONDS = 60;
/** The compiler needs this long to optimize the hot functions. */
const WARM_UP_SECONDS = 4;
const PREFIXES = 256;

/** Returns a name that no other caller uses. The names spread evenly over the prefixes, and so over the shards. */
function distinctName(caller, cycle) {
  const prefix = String((caller + 97 * cycle) % PREFIXES).padStart(3, "0");
  return `/locks/${prefix}/caller-${caller}`;
}

/** Returns a function that takes the caller's number and the cycle's, and runs one cycle. */
function cycleOf(work, endpoints) {
  if (work === "rival") {
    const { Etcd3 } = require("etcd3");
    const etcd = new Etcd3({ hosts: endpoints.split(",") });
    return (caller, cycle) =>
      etcd
        .lock(distinctName(caller, cycle))
        .ttl(TTL_SECONDS)
        .do(() => undefined);
  }
  const { Client } = require("latchkey-client");
  const client = new Client({ endpoints });
  const options = { ttlMs: TTL_SECONDS * 1000 };
  const check = ({ signal }) => signal.throwIfAborted();
  switch (work) {
    case "lock":
      return (caller, cycle) => client.withLock(distinctName(caller, cycle), options, check);
    case "contended":
      return () => client.withLock("/locks/000/contended", options, check);
    case "lead":
      return (caller, cycle) => client.lead(distinctName(caller, cycle), options, check);
    default:
      throw new Error(`unknown work ${work}; use lock, contended, lead or rival`);
  }
}

/** Returns the number of cycles, after each caller has finished its last one. */
async function load(runCycle, callers, seconds) {
  const end = performance.now() + seconds * 1000;
  let cycles = 0;
  const loop = async (_, caller) => {
    for (let cycle = 0; performance.now() < end; cycle++) {
      await runCycle(caller, cycle);
      cycles++;
    }
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return cycles;
}

async function main(args) {
  const [endpoints, work] = args;
  const [callers, seconds] = args.slice(2).map(Number);
  if (args.length !== 4 || !Number.isInteger(callers) || callers < 1 || !(seconds > 0)) {
    throw new Error("usage: node cycles.cjs ENDPOINTS WORK CALLERS SECONDS");
  }
  const runCycle = cycleOf(work, endpoints);
  await load(runCycle, callers, WARM_UP_SECONDS);

  const began = performance.now();
  const cpuBefore = process.cpuUsage();
  const cycles = await load(runCycle, callers, seconds);
  const { user, system } = process.cpuUsage(cpuBefore);
  return `${cycles} ${(performance.now() - began) / 1000} ${(user + system) / 1e6}`;
}

// The connections of etcd3 would keep the process alive.
main(process.argv.slice(2)).then(
  (line) => process.stdout.write(`${line}\n`, () => process.exit(0)),
  (error) => process.stderr.write(`${error.message}\n`, () => process.exit(1)),
);
