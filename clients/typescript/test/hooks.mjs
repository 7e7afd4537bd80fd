// Changes the system's clocks for both threads of the client. Import this module before the client.

import threads from "node:worker_threads";

const [SUSPENDED, STEPPED] = [0, 1];
const shifts = new Int32Array(new SharedArrayBuffer(8));

/** Its source also runs in the worker. */
function shiftClocks(cells, suspended, stepped) {
  const os = process.getBuiltinModule("node:os");
  const { now } = Date;
  const { uptime } = os;
  Date.now = () => now() + Atomics.load(cells, suspended) + Atomics.load(cells, stepped);
  os.uptime = () => uptime() + Atomics.load(cells, suspended) / 1000;
}

/** The workers that the client has started. */
export const workers = [];

shiftClocks(shifts, SUSPENDED, STEPPED);
threads.Worker = class extends threads.Worker {
  constructor(source, options) {
    const prelude = `(${shiftClocks})(require("node:worker_threads").workerData.shifts, ${SUSPENDED}, ${STEPPED});`;
    super(prelude + source, { ...options, workerData: { ...options.workerData, shifts } });
    workers.push(this);
  }
};

/** Moves the wall clock and the boot clock forward, and runs no timer. */
export function suspend(milliseconds) {
  Atomics.add(shifts, SUSPENDED, milliseconds);
}

export function stepWallClock(milliseconds) {
  Atomics.add(shifts, STEPPED, milliseconds);
}
