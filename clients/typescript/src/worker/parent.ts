// Sends messages to the application's thread.

import { parentPort, workerData } from "node:worker_threads";

import { asObject } from "../json.js";
import type { FromWorker } from "../messages.js";

export function post(message: FromWorker): void {
  parentPort?.postMessage(message);
}

export function warn(text: string): void {
  post({ kind: "warning", text });
}

export function debug(text: string): void {
  if (asObject(workerData).debug) post({ kind: "debug", text });
}
