import { stepWallClock, suspend, workers } from "./hooks.mjs";

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import tls from "node:tls";
import { promisify } from "node:util";

import { build } from "esbuild";
import { Client } from "latchkey-client";

import { block, Server, tempDir } from "./server.mjs";

const server = await Server.start();
const newClient = () => new Client({ endpoints: server.address, requestTimeoutMs: 60_000 });
const ttlMs = 120_000;
const never = () => assert.fail("the function ran");

/** Bundles a program into a directory without node_modules, and returns a function that runs it with Node's flags. */
async function bundle(program, options = { format: "esm" }) {
  const outfile = join(tempDir(), options.format === "esm" ? "app.mjs" : "app.cjs");
  const contents = `import { Client } from "latchkey-client"; const client = new Client({ endpoints: "${server.address}" }); ${program}`;
  await build({ stdin: { contents, resolveDir: import.meta.dirname }, bundle: true, platform: "node", minify: true, outfile, ...options });
  return async (flags = [], env = {}) => {
    const { stdout, stderr } = await promisify(execFile)("node", [...flags, outfile], { env: { ...process.env, ...env }, timeout: 60_000 });
    return stdout + stderr;
  };
}

test("the first call starts one worker for all clients, even if the event loop is blocked", async () => {
  const clients = [newClient(), newClient()];
  assert.equal(workers.length, 0);
  const calls = clients.map((client, i) => client.withLock(`first/${i}`, { ttlMs }, () => i));
  server.blockUntilHeld("first/1");
  assert.deepEqual(await Promise.all(calls), [0, 1]);
  assert.equal(workers.length, 1);
});

test("programs", { concurrency: true }, async (t) => {
  const inBundle = (options) =>
    t.test(`a minified ${options.format} bundle keeps its lock during execSync, and then exits`, async () => {
      const program = `import { execSync } from "node:child_process";
        client.withLock("${options.format}", { ttlMs: 4000 }, () => void execSync("sleep 6")).then(() => console.log("held"));`;
      assert.equal(await (await bundle(program, options))(), "held\n");
    });
  const run = await bundle('console.log(await client.withLock("flags", {}, () => "held").catch(String));');
  await Promise.all([
    inBundle({ format: "esm", keepNames: true }),
    inBundle({ format: "cjs", target: "es2020" }),
    t.test("the permission model needs two flags", async () => {
      const flags = ["--permission", "--allow-fs-read=*", "--no-warnings"];
      assert.match(await run([...flags, "--allow-net"]), /^LatchkeyError: cannot acquire lock "flags": .* add --allow-worker\n$/);
      assert.match(await run([...flags, "--allow-worker"]), /add --allow-net\n$/);
      assert.equal(await run([...flags, "--allow-worker", "--allow-net", "--disallow-code-generation-from-strings"]), "held\n");
    }),
    t.test("the worker runs no preloaded module", async () => {
      const preload = join(tempDir(), "preload.cjs");
      writeFileSync(preload, 'if (!require("node:worker_threads").isMainThread) throw new Error("preloaded");');
      assert.equal(await run(["--require", preload], { NODE_OPTIONS: `--require ${preload}` }), "held\n");
    }),
  ]);
});

test("a blocked function sees a force-release", async () => {
  const call = newClient().withLock("blocked", { ttlMs: 8000 }, async ({ token, signal }) => {
    await server.forceRelease("blocked", token);
    while (!signal.aborted) block(10);
  });
  await assert.rejects(call, { reason: "taken" });
});

test("a lock that is lost before the event loop takes its grant does not start the function", async () => {
  const call = newClient().withLock("stale", { ttlMs, holdAtLeastMs: 600_000 }, never);
  server.blockUntilHeld("stale");
  suspend(ttlMs);
  await assert.rejects(call, { name: "UnavailableError", message: /lock "stale"/ });
  assert.ok(await server.isFree("stale"));
});

test("an abort that crosses a grant releases the lock", async () => {
  const caller = new AbortController();
  const call = newClient().withLock("crossed", { ttlMs, holdAtLeastMs: 600_000, signal: caller.signal }, never);
  server.blockUntilHeld("crossed");
  caller.abort();
  await assert.rejects(call, { name: "AbortError" });
  assert.ok(await server.isFree("crossed"));
});

test("a step of the wall clock costs no lock", { skip: process.platform !== "linux" }, async () => {
  await newClient().withLock("stepped", { ttlMs }, async ({ signal }) => {
    for (const step of [10 * ttlMs, -20 * ttlMs]) {
      block(20); // the boot clock must have ticked since the last step
      stepWallClock(step);
      assert.ok(!signal.aborted);
      await newClient().withLock("other", { ttlMs }, () => undefined); // the worker reads its clock too
    }
  });
});

test("one client's invalid TLS defaults do not stop the worker", async (t) => {
  const ciphers = tls.DEFAULT_CIPHERS;
  t.after(() => (tls.DEFAULT_CIPHERS = ciphers));
  tls.DEFAULT_CIPHERS = "no such cipher";
  const invalid = new Client({ endpoints: server.address, tls: {} });
  await newClient().withLock("bystander", { ttlMs }, () => assert.rejects(invalid.withLock("a", {}, never), /lock "a".*cipher/));
});

test("if the worker dies, holders stop, waiters fail, and the next call starts another", async () => {
  const client = newClient();
  const holder = client.withLock("orphaned", { ttlMs }, async ({ signal }) => {
    const waiter = client.withLock("orphaned", { ttlMs }, never);
    void workers.at(-1).terminate();
    await Promise.all([once(signal, "abort"), assert.rejects(waiter, { name: "UnavailableError", message: /"orphaned".*worker thread/ })]);
  });
  await assert.rejects(holder, (error) => error.reason === "expired" && /worker thread/.test(error.message) && !error.cause);
  assert.equal(await client.withLock("next", { ttlMs }, () => "ran"), "ran");
});
