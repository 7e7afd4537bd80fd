// Installs the package outside the checkout with the commands of the manual, and runs the manual's programs.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { promisify } from "node:util";

import { OUTAGE, Server, tempDir } from "./server.mjs";

const source = fileURLToPath(new URL("..", import.meta.url));
const repository = process.env.LATCHKEY_REPOSITORY ?? join(source, "../..");
const page = readFileSync(join(repository, "docs/develop/typescript.md"), "utf8");
const server = await Server.start();

function block(label) {
  return page.split(`\`\`\`${label}\n`)[1].split("```")[0].replaceAll("127.0.0.1:2379", server.address);
}

function newProject() {
  const cwd = tempDir();
  const env = { ...process.env, TMPDIR: tempDir(), npm_config_prefer_offline: "true" };
  const save = (name, text) => writeFileSync(join(cwd, name), text);
  save("package.json", "{}");
  return { cwd, save, run: (command, ...args) => promisify(execFile)(command, args, { cwd, env, timeout: 300_000 }) };
}

async function assertLocks(project) {
  project.save("lock.mjs", block("js lock"));
  const { stdout, stderr } = await project.run("node", "lock.mjs");
  assert.match(stdout, /^(step \d with fencing token \d+\n){3}finished\n$/);
  assert.equal(stderr, "");
}

// Packing compiles the source again, which must not disturb the other tests.
const copy = tempDir();
cpSync(source, copy, { recursive: true, filter: (path) => !["node_modules", "dist"].includes(basename(path)) });
symlinkSync(join(source, "node_modules"), join(copy, "node_modules"));
const project = newProject();
await project.run("npm", "pack", copy);
await project.run("sh", "-ec", block("sh tarball"));

test("the tarball works from an ES module", () => assertLocks(project));

test("the commands for a git URL install the committed package", async () => {
  const fromGit = newProject();
  await fromGit.run("sh", "-ec", block("sh git").replace("GIT_URL", pathToFileURL(repository)) + block("sh tarball"));
  await assertLocks(fromGit);
});

test("require and import give the same classes", async () => {
  project.save("both.cjs", 'import("latchkey-client").then(({ Client }) => console.log(Client === require("latchkey-client").Client));');
  assert.equal((await project.run("node", "both.cjs")).stdout, "true\n");
});

test("the types compile strictly in both module systems, without Node's types", async () => {
  const program = `import { Client } from "latchkey-client";
    export const token: Promise<bigint> = new Client().withLock("a", { waitMs: 0 }, async (grant) => grant.token);
    // @ts-expect-error
    void new Client().withLock("a", { ttl: 1 }, () => 1);`;
  project.save("types.mts", program);
  project.save("types.cts", program);
  await project.run(join(source, "node_modules/.bin/tsc"), "--strict", "--noEmit", "--module", "node16", "types.mts", "types.cts");
});

test("the manual's leader resigns and exits at SIGTERM", async (t) => {
  project.save("lead.mjs", block("js lead"));
  const leader = spawn("node", ["lead.mjs"], { cwd: project.cwd, stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => leader.kill("SIGKILL"));
  const exited = once(leader, "exit");
  assert.match(String(await Promise.race([once(leader.stdout, "data"), exited])), /^leading with fencing token/);
  leader.kill("SIGTERM");
  assert.deepEqual(await exited, [0, null]);
  assert.ok(await server.isFree("scheduler"));
});

test("idle connections and endless cleanups do not keep the process alive", async () => {
  const endpoints = await server.proxy(({ path }) => (path === "/api/v1/sessions" ? undefined : OUTAGE));
  project.save(
    "exit.mjs",
    `import { Client } from "latchkey-client";
    await new Client({ endpoints: "${server.address}" }).withLock("idle", {}, () => {});
    const client = new Client({ endpoints: "${endpoints}", requestTimeoutMs: 2000 });
    await Promise.allSettled(Array.from({ length: 20 }, (_, i) => client.withLock("job" + i, { waitMs: 0, holdAtLeastMs: 1e6 }, () => {})));
    console.log(process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length);`,
  );
  assert.equal((await project.run("node", "exit.mjs")).stdout, "0\n");
});
