import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { getCACertificates, setDefaultCACertificates } from "node:tls";
import { inspect } from "node:util";

import { Client } from "latchkey-client";

import { block, eventually, Server, tempDir, unlessStalled } from "./server.mjs";

const dir = tempDir();
const ttlMs = 120_000;
const login = { user: "worker", password: "hunter2" };
const never = () => assert.fail("the function ran");

function certificate(name, subject, ...flags) {
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext subjectAltName=IP:127.0.0.1".split(" ");
  execFileSync("openssl", [...request, "-subj", subject, "-out", `${name}.crt`, "-keyout", `${name}.key`, ...flags], { cwd: dir, stdio: "pipe" });
  return { cert: readFileSync(join(dir, `${name}.crt`)), key: readFileSync(join(dir, `${name}.key`), "utf8") };
}

const ca = certificate("ca", "/CN=ca").cert;
const signed = ["-CA", "ca.crt", "-CAkey", "ca.key"];
const tls = { ca, ...certificate("client", "/O=workers", ...signed) };
certificate("server", "/CN=server", ...signed);

/** Starts a server whose user "worker" may lock the names under jobs/. */
async function startWithAuth(flags, clientTls) {
  const server = await Server.start(["--bcrypt-cost=4", ...flags], clientTls);
  for (const name of ["root", "worker"]) {
    await server.call("/v3/auth/role/add", { name });
    await server.call("/v3/auth/user/add", { name, password: login.password });
    await server.call("/v3/auth/user/grant", { user: name, role: name });
  }
  await server.call("/v3/auth/role/grant", { name: "worker", perm: { permType: "READWRITE", key: btoa("jobs/"), range_end: btoa("jobs0") } });
  await server.call("/v3/auth/enable", {});
  server.token = (await server.call("/v3/auth/authenticate", { name: "root", password: login.password })).token;
  return server;
}

const files = { "cert-file": "server.crt", "key-file": "server.key", "trusted-ca-file": "ca.crt" };
const secure = await startWithAuth([...Object.entries(files).map(([flag, file]) => `--${flag}=${join(dir, file)}`), "--client-cert-auth"], tls);

test("locks and elections work with a CA, a client certificate and a password", async () => {
  const client = new Client({ endpoints: secure.address, tls, ...login });
  assert.equal(await client.withLock("jobs/a", { ttlMs }, () => secure.isFree("jobs/a")), false);
  assert.equal(await client.lead("jobs/b", { ttlMs }, () => secure.isFree("jobs/b")), false);
  assert.doesNotMatch(inspect(client, { depth: null, showHidden: true }), /hunter2|PRIVATE/);
});

test("without ca, the client trusts the default CAs of the application's thread", async (t) => {
  const defaults = getCACertificates("default");
  t.after(() => setDefaultCACertificates(defaults));
  setDefaultCACertificates([ca]);
  await new Client({ endpoints: secure.address, tls: { ...tls, ca: undefined }, ...login }).withLock("jobs/a", { ttlMs }, () => undefined);
});

test("each mistake is named, and no error has the password", { concurrency: true }, async (t) => {
  const named = { ca, ...certificate("named", "/CN=worker", ...signed) };
  const noLogin = { user: undefined, password: undefined };
  const mistakes = {
    "an unknown CA": [{ tls: { ...tls, ca: certificate("other", "/CN=other").cert } }, "UnavailableError", /certificate/],
    "another host name": [{ endpoints: secure.address.replace("127.0.0.1", "localhost") }, "UnavailableError", /does not match/],
    "no client certificate": [{ tls: { ca } }, "UnavailableError", /certificate required/],
    "no TLS": [{ tls: undefined }, "UnavailableError", /TLS/],
    "a common name": [{ tls: named }, "RequestError", /common name/i],
    "no login": [noLogin, "PermissionDeniedError", /pass user and password/],
    "a wrong password": [{ password: "hunter2!" }, "PermissionDeniedError", /authentication failed/],
    "a failing callback": [{ ...noLogin, credentials: () => JSON.parse("hunter2") }, "PermissionDeniedError", /threw SyntaxError/],
    "a wrong result": [{ ...noLogin, credentials: () => "hunter2" }, "PermissionDeniedError", /must return/],
  };
  const fails = ([options, name, message]) => async () => {
    const client = new Client({ endpoints: secure.address, tls, ...login, requestTimeoutMs: 5000, ...options });
    const error = await client.withLock("jobs/a", { ttlMs }, never).catch((thrown) => thrown);
    assert.match(`${error.name}: ${error.message}`, new RegExp(`^${name}: .*${message.source}`, message.flags));
    assert.match(error.message, /lock "jobs\/a"/);
    assert.doesNotMatch(inspect(error), /hunter2/);
  };
  await Promise.all(Object.entries(mistakes).map(([title, mistake]) => t.test(title, fails(mistake))));
});

test("a missing permission or a wrong password ends a campaign", async () => {
  const client = new Client({ endpoints: secure.address, tls, ...login });
  await assert.rejects(client.withLock("other", { ttlMs }, never), { code: "permission_denied" });
  await assert.rejects(client.lead("other", { ttlMs }, never), { code: "permission_denied" });
  const stranger = new Client({ endpoints: secure.address, tls, credentials: () => ({ ...login, password: "wrong" }) });
  await assert.rejects(stranger.lead("jobs/a", { ttlMs }, never), { code: "unauthenticated" });
});

test("holders share one login after their token has expired, although the callback hangs", async () => {
  certificate("jwt", "/CN=jwt");
  const server = await startWithAuth([`--auth-token=jwt,priv-key=${join(dir, "jwt.key")},sign-method=ES256,ttl=3s`]);
  const tokens = new Set();
  let logins = 0;
  const endpoints = await server.proxy(({ path, token }) => {
    if (path.endsWith("/authenticate")) logins++;
    if (/\/(renew|renewals)$/.test(path)) tokens.add(token);
  });
  const client = new Client({ endpoints, credentials: () => (logins === 0 ? login : new Promise(() => undefined)) });
  const hold = (_, i) => client.withLock(`jobs/${i}`, { ttlMs }, () => eventually(() => tokens.size > 1));
  await Promise.all(Array.from({ length: 30 }, hold));
  assert.ok(logins > 1 && logins < 10, `${logins} logins`);
});

test("a holder logs in again while the event loop is blocked", async () => {
  certificate("jwt", "/CN=jwt");
  const server = await startWithAuth([`--auth-token=jwt,priv-key=${join(dir, "jwt.key")},sign-method=ES256,ttl=3s`]);
  await new Client({ endpoints: server.address, credentials: () => login }).withLock("jobs/a", { ttlMs: 5000 }, () => block(8000));
});

test("a restricted user reuses a session, and a password that has become wrong fails its next call", async () => {
  const server = await startWithAuth([]);
  const proxy = await server.recorder();
  const client = new Client({ endpoints: proxy.endpoints, ...login, requestTimeoutMs: 600_000 });
  await unlessStalled(async () => {
    await client.withLock("jobs/a", { ttlMs }, () => undefined);
    proxy.take();
    await client.withLock("jobs/b", { ttlMs }, () => undefined);
    assert.deepEqual(proxy.take(), ["acquire", "release"]);
  });
  await assert.rejects(client.withLock("other", { ttlMs }, never), { code: "permission_denied" });
  await server.call("/v3/auth/user/changepw", { name: "worker", password: "changed" });
  await assert.rejects(client.withLock("jobs/a", { ttlMs }, never), { name: "PermissionDeniedError", code: "unauthenticated" });
});

test("a foreign service gets no password or token", async () => {
  const server = await startWithAuth([]);
  const seen = [];
  const foreign = await server.proxy(({ body, token }) => {
    if (body + token !== "") seen.push(body + token); // the cluster check sends neither
    return { status: 401, text: '{"error":"log in first"}' };
  });
  await eventually(async () => {
    await new Client({ endpoints: [foreign, server.address], ...login }).withLock("jobs/a", { ttlMs }, () => undefined);
    return seen.length > 0;
  });
  assert.deepEqual(seen.filter((request) => !/^\{"ttl_ms":\d+,"lock_key":"jobs\/a"\}$/.test(request)), []);
});
