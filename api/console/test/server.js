// Runs real nodes on loopback.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual, promisify } from "node:util";

/** The bound of every wait. Only a failing test waits this long. */
export const longWaitMs = 90_000;

const binary = process.env.LATCHKEY_E2E_BINARY ?? "latchkey";
const hourMs = 3_600_000;

export const base64 = (text) => Buffer.from(text).toString("base64");

/** Waits until read returns the expected value. */
export async function eventually(read, expected) {
  const deadline = performance.now() + longWaitMs;
  for (;;) {
    const actual = await read().catch((error) => error);
    if (isDeepStrictEqual(actual, expected)) return;
    if (performance.now() > deadline) assert.deepEqual(actual, expected);
    await sleep(50);
  }
}

/** A latchkey-rig process, which runs the nodes of one cluster. */
class Rig {
  /** The output of all nodes. */
  log = "";

  constructor(size, flags) {
    this.process = spawn(process.env.LATCHKEY_E2E_RIG ?? "latchkey-rig", [String(size), ...flags]);
    this.process.on("error", (error) => (this.log += error.message));
    this.process.stderr.on("data", (chunk) => (this.log += chunk));
    this.closed = new Promise((resolve) => this.process.on("close", resolve));
    this.lines = createInterface({ input: this.process.stdout })[Symbol.asyncIterator]();
  }

  async readLine() {
    const { value, done } = await this.lines.next();
    if (done) {
      await this.closed; // completes the log
      assert.fail(`the rig has ended: ${this.log}`);
    }
    return value;
  }

  async execute(command, node) {
    this.process.stdin.write(`${command} ${node.name}\n`);
    await this.readLine();
  }

  async close() {
    this.process.stdin.end();
    await this.closed;
  }
}

class Server {
  token = "";

  constructor(rig, name, url) {
    Object.assign(this, { rig, name, url });
  }

  /** The output of the node's cluster. */
  get log() {
    return this.rig.log;
  }

  /** Starts a killed node again, without waiting until it is ready. */
  launch() {
    return this.rig.execute("launch", this);
  }

  kill() {
    return this.rig.execute("kill", this);
  }

  freeze() {
    return this.rig.execute("freeze", this);
  }

  thaw() {
    return this.rig.execute("thaw", this);
  }

  /** Returns the result of latchkey check, which exits with 1 if it finds a problem. */
  async check() {
    const { stdout, stderr } = await promisify(execFile)(binary, ["check", "--json", "--endpoints", this.url]).catch((error) => error);
    assert.ok(stdout, stderr);
    return JSON.parse(stdout);
  }

  async send(path, body) {
    const response = await fetch(this.url + path, {
      method: body ? "POST" : "GET",
      body: body && JSON.stringify(body),
      headers: this.token ? { Authorization: this.token } : {},
    });
    return { status: response.status, text: await response.text() };
  }

  async call(path, body) {
    const { status, text } = await this.send(path, body);
    assert.equal(status, 200, `${path}: ${text}`);
    return JSON.parse(text);
  }

  /** Enables authentication and logs in as root. Each other user may read and write some prefixes, which end in a slash. */
  async enableAuth(users = {}) {
    for (const [name, prefixes] of Object.entries({ root: [], ...users })) {
      await this.call("/v3/auth/role/add", { name });
      await this.call("/v3/auth/user/add", { name, password: `${name}-password` });
      await this.call("/v3/auth/user/grant", { user: name, role: name });
      for (const prefix of prefixes) {
        await this.call("/v3/auth/role/grant", { name, perm: { permType: "READWRITE", key: base64(prefix), range_end: base64(prefix.replace(/\/$/, "0")) } });
      }
    }
    await this.call("/v3/auth/enable", {});
    this.token = (await this.call("/v3/auth/authenticate", { name: "root", password: "root-password" })).token;
  }

  /** Lets a user of enableAuth read every key. */
  allowReadingAll(name) {
    return this.call("/v3/auth/role/grant", { name, perm: { permType: "READ", key: base64("\0"), range_end: base64("\0") } });
  }

  acquire(name, client, fields) {
    return this.call("/api/v1/locks/acquire", { lock_key: name, client_id: client, lease_time_ms: hourMs, ...fields });
  }

  release({ lock_key, client_id, fencing_token }) {
    return this.call("/api/v1/locks/release", { lock_key, client_id, fencing_token });
  }

  /** Returns the client IDs of a lock's holders and waiters. */
  async queue(name) {
    const { holders, waiters } = await this.call(`/api/v1/locks/${encodeURIComponent(name)}`);
    return [...holders, ...waiters].map((entry) => entry.client_id);
  }

  /** Queues a waiter. The result's response resolves when its request ends. */
  async enqueue(name, client, fields) {
    const response = this.send("/api/v1/locks/acquire", { lock_key: name, client_id: client, lease_time_ms: hourMs, block_time_ms: hourMs, ...fields })
      .catch((error) => error); // the test may end first
    await eventually(async () => (await this.queue(name)).includes(client), true);
    return { response };
  }
}

/** Starts a cluster that is removed when the test ends. */
export async function startCluster(t, size, ...flags) {
  const rig = new Rig(size, flags);
  t.after(() => rig.close());
  const nodes = JSON.parse(await rig.readLine());
  return nodes.map(({ name, url }) => new Server(rig, name, url));
}

export async function startNode(t, ...flags) {
  return (await startCluster(t, 1, ...flags))[0];
}
