// Real servers, and a proxy that intercepts single requests.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

const PATIENCE = 60_000;
const INCIDENTAL = ["renew", "renewals", "validate", "version"];
let lastName = 0;
const cleanups = [];
after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

export function tempDir() {
  const dir = mkdtempSync(join(tmpdir(), "latchkey-"));
  cleanups.push(() => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

export async function eventually(condition) {
  for (const deadline = performance.now() + PATIENCE; !(await condition()); await sleep(20)) {
    assert.ok(performance.now() < deadline, `this did not become true: ${condition}`);
  }
}

/** Blocks the event loop. */
export function block(milliseconds) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

/** Returns a promise with its function `resolve`. */
export function latch() {
  let resolve;
  const promise = new Promise((settle) => (resolve = settle));
  return Object.assign(promise, { resolve });
}

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${server.address().port}`;
}

export async function freeAddress() {
  const server = http.createServer();
  const address = await listen(server);
  await once(server.close(), "close");
  return address;
}

/**
 * Passes a test that counts requests if one of a few runs passes. A stall of the machine can make the client repeat a request.
 * The function gets a different lock name for each run.
 */
export async function unlessStalled(run) {
  for (let tries = 1; ; tries++) {
    try {
      return await run(`lock-${++lastName}`);
    } catch (error) {
      if (tries === 3 || !(error instanceof assert.AssertionError)) throw error;
    }
  }
}

export class Server {
  /** The login token of the test's own requests. */
  token = "";

  /** Starts a server that stops after the file's last test. */
  static async start(flags = [], tls = undefined) {
    const rig = spawn(process.env.LATCHKEY_E2E_RIG ?? "latchkey-rig", ["1", "--log-level=error", ...flags], { stdio: ["pipe", "pipe", "inherit"] });
    await once(rig, "spawn");
    const exited = once(rig, "exit");
    cleanups.push(async () => {
      rig.stdin.end();
      await exited;
    });
    for await (const announcement of createInterface({ input: rig.stdout })) {
      const [{ address, url }] = JSON.parse(announcement);
      return Object.assign(new Server(), { address, url, tls });
    }
    throw new Error("the server does not start");
  }

  async send(path, body = undefined, token = this.token) {
    const options = { ...this.tls, method: body ? "POST" : "GET", headers: token ? { authorization: token } : {}, agent: false };
    const [response] = await once((this.tls ? https : http).request(this.url + path, options).end(body), "response");
    return { status: response.statusCode, text: await text(response) };
  }

  async call(path, body = undefined) {
    const response = await this.send(path, body && JSON.stringify(body));
    assert.equal(response.status, 200, response.text);
    return JSON.parse(response.text);
  }

  queue(name) {
    return this.call(`/api/v1/locks/${name}`);
  }

  async isFree(name) {
    const { holders, waiters, minimum_hold } = await this.queue(name);
    return holders.length === 0 && waiters.length === 0 && !minimum_hold;
  }

  awaitWaiters(name, count) {
    return eventually(async () => (await this.queue(name)).waiters.length === count);
  }

  /** Blocks the event loop until a lock has a holder. */
  blockUntilHeld(name) {
    const poll = `while ((await (await fetch("${this.url}/api/v1/locks/${name}")).json()).holders.length === 0);`;
    execFileSync("node", ["--input-type=module", "-e", poll], { timeout: PATIENCE });
  }

  forceRelease(name, token) {
    return this.call("/api/v1/locks/force-release", { lock_key: name, fencing_token: String(token) });
  }

  /** Returns the address of a proxy. `intercept` gets `{ path, body, token, port, forward }`, and may return a response. */
  async proxy(intercept) {
    const proxy = http.createServer(async (request, response) => {
      const [path, body, token = ""] = [request.url, await text(request), request.headers.authorization];
      const forward = (sent = body) => this.send(path, sent, token);
      const reply = await (async () => (await intercept({ path, body, token, port: request.socket.remotePort, forward })) ?? forward())().catch(() => OUTAGE);
      response.writeHead(reply.status, reply.headers).end(reply.text);
    });
    cleanups.push(() => proxy.close().closeAllConnections());
    return listen(proxy);
  }

  /**
   * Returns a proxy that records each request as `{ call, body, port }`, where `port` identifies the connection.
   * Set its `intercept` to change the responses.
   */
  async recorder() {
    const recorder = {
      requests: [],
      intercept: undefined,
      /** Returns the names of the calls since the last `take`. It omits the requests that a stall of the machine can add. */
      take: () => recorder.requests.splice(0).flatMap(({ call }) => (INCIDENTAL.includes(call) ? [] : call)),
      /** Returns the bodies of one call. */
      sent: (name) => recorder.requests.filter(({ call }) => call === name).map(({ body }) => body),
    };
    recorder.endpoints = await this.proxy((request) => {
      const recorded = { call: request.path.split("/").at(-1), body: JSON.parse(request.body || "{}"), port: request.port };
      recorder.requests.push(recorded);
      return recorder.intercept?.({ ...request, ...recorded });
    });
    return recorder;
  }
}

export const OUTAGE = { status: 503, text: '{"error":"etcdserver: no leader","error_code":"unavailable"}' };
