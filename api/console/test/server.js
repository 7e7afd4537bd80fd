// Runs real nodes on loopback.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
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

const usedPorts = new Set();

// The ports are below the ephemeral range, so no outgoing connection takes one while its node is down.
export async function freeUrl() {
  for (;;) {
    const port = randomInt(10_000, 20_000);
    if (usedPorts.has(port)) continue;
    usedPorts.add(port);
    const probe = createServer().listen(port, "127.0.0.1");
    if (await once(probe, "listening").catch(() => false)) {
      await once(probe.close(), "close");
      return `http://127.0.0.1:${port}`;
    }
  }
}

class Server {
  log = "";
  token = "";

  constructor(name, url, peerUrl) {
    Object.assign(this, { name, url, peerUrl });
  }

  launch() {
    this.process = spawn(binary, this.args, { stdio: ["ignore", "ignore", "pipe"] });
    this.process.stderr.on("data", (chunk) => (this.log += chunk));
    this.closed = once(this.process, "close");
  }

  async kill() {
    this.process.kill("SIGKILL");
    await this.closed;
  }

  async ready() {
    await eventually(async () => (await fetch(`${this.url}/readyz`)).ok || this.log, true);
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
  const dir = await mkdtemp(join(tmpdir(), "latchkey-console-"));
  const nodes = [];
  for (let i = 1; i <= size; i++) nodes.push(new Server(`n${i}`, await freeUrl(), await freeUrl()));
  for (const node of nodes) {
    node.args = [
      "--name", node.name, "--data-dir", join(dir, node.name), "--listen-client-urls", node.url, "--advertise-client-urls", node.url,
      "--listen-peer-urls", node.peerUrl, "--initial-advertise-peer-urls", node.peerUrl,
      "--initial-cluster", nodes.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(), ...flags,
    ];
    node.launch();
  }
  t.after(async () => {
    await Promise.all(nodes.map((node) => node.kill()));
    await rm(dir, { recursive: true });
  });
  for (const node of nodes) await node.ready();
  return nodes;
}

export async function startNode(t, ...flags) {
  return (await startCluster(t, 1, ...flags))[0];
}
