// Sends messages to the application's thread.

import { parentPort, workerData } from "node:worker_threads";

import type { Deadline } from "../deadline.js";
import { asObject } from "../json.js";
import type { FromWorker } from "../messages.js";
import { clock } from "./time.js";

/** The block of deadlines that the application's thread has received last. */
let postedBlock: Deadline["block"] | undefined;

let outbox: FromWorker[] = [];

/** The messages of one turn of the event loop travel together, so that the application's thread wakes only once. */
export function post(message: FromWorker): void {
  if (outbox.push(message) === 1) setImmediate(flush);
}

function flush(): void {
  parentPort?.postMessage(outbox);
  outbox = [];
}

export function postGrant(hold: number, token: string, { block, index }: Deadline): void {
  if (block !== postedBlock) post({ kind: "memory", clock: clock.memory, deadlines: block });
  postedBlock = block;
  post({ kind: "granted", hold, token, cell: index });
}

export function warn(text: string): void {
  post({ kind: "warning", text });
}

export function debug(text: string): void {
  if (asObject(workerData).debug) post({ kind: "debug", text });
}
