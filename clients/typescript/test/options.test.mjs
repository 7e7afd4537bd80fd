import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";

import { checkFence, Client } from "latchkey-client";

import { freeAddress } from "./server.mjs";

const client = new Client({ endpoints: await freeAddress() });
const work = () => assert.fail("the function ran");
const pem = "-----BEGIN CERTIFICATE-----\nhunter2\n-----END CERTIFICATE-----\n";

test("invalid options of a client", () => {
  for (const [options, message] of [
    ["127.0.0.1:1", /options must be an object/],
    [{ endpoint: "127.0.0.1:1" }, /unknown field endpoint; the fields are endpoints/],
    [{ endpoints: [] }, /must not be empty/],
    [{ endpoints: [1] }, /array of strings/],
    [{ endpoints: "localhost" }, /use HOST:PORT/],
    [{ endpoints: "localhost:99999" }, /use HOST:PORT/],
    [{ endpoints: "ftp://localhost:1" }, /use HOST:PORT/],
    [{ endpoints: "http://localhost:1?password=hunter2" }, /without a query/],
    [{ endpoints: "http://me:hunter2,x@localhost:1" }, /must not contain credentials/],
    [{ endpoints: "http://localhost:1", tls: {} }, /does not use TLS/],
    [{ tls: { ca: "ca.crt" } }, /not its path/],
    [{ tls: { ca: pem } }, /invalid certificate or key/],
    [{ tls: { cert: pem } }, /cert and key/],
    [{ tls: { rejectUnauthorized: false } }, /unknown field/],
    [{ password: "hunter2" }, /given together/],
    [{ user: "me", password: ["hunter2"] }, /password must be a string/],
    [{ user: "me", password: "hunter2", credentials: work }, /cannot be combined/],
    [{ requestTimeoutMs: 10 }, /milliseconds/],
  ]) {
    assert.throws(
      () => new Client(options),
      (error) => message.test(error.message) && !inspect(error).includes("hunter2"),
      inspect(options),
    );
  }
});

test("invalid arguments of a call", async () => {
  for (const [options, message] of [
    [work, /options must be an object/],
    [AbortSignal.abort(), /options must be an object/],
    [{ ttl: 10 }, /unknown field ttl;/],
    [{ ttlMs: 10 }, /ttlMs must be a number of milliseconds from 1000/],
    [{ ttlMs: "10000" }, /ttlMs must be a number/],
    [{ waitMs: NaN }, /waitMs/],
    [{ waitMs: -1 }, /waitMs/],
    [{ holdAtLeastMs: Infinity }, /holdAtLeastMs/],
    [{ shared: "false" }, /boolean/],
    [{ shared: true, capacity: 2 }, /cannot be combined/],
    [{ permits: 2 }, /requires capacity/],
    [{ permits: 3, capacity: 2 }, /from 1 to 2/],
    [{ capacity: 1.5 }, /integer/],
    [{ metadata: "é".repeat(2049) }, /4096 bytes/],
    [{ signal: new AbortController() }, /AbortSignal/],
  ]) {
    await assert.rejects(client.withLock("a", options, work), (error) => message.test(error.message) && error.message.includes('lock "a"'));
  }
  for (const name of ["", 7, "\ud800", "a".repeat(1025)]) await assert.rejects(client.withLock(name, {}, work), /name must/);
  for (const bad of [undefined, Promise.resolve(), async function* () {}]) await assert.rejects(client.withLock("a", {}, bad), /third argument/);
  await assert.rejects(client.lead("a", { waitMs: 0 }, work), /unknown field/);
  await assert.rejects(client.lead("a", { value: "latchkey.lock/1 {}" }, work), /must not start/);
});

test("invalid arguments of checkFence", async () => {
  const connection = { query: work };
  await assert.rejects(checkFence(undefined, "a", 1n), /connection/);
  await assert.rejects(checkFence(connection, undefined, 1n), /resource/);
  await assert.rejects(checkFence(connection, "a", 1), /bigint/);
  for (const token of [0n, 2n ** 63n]) await assert.rejects(checkFence(connection, "a", token), RangeError);
  await assert.rejects(checkFence({ query: async () => ({ rows: [] }) }, "a", 1n), /as pg does/);
});
