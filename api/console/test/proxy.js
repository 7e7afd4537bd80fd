// Runs nginx on loopback as a reverse proxy that terminates TLS.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { eventually } from "./server.js";

// The port is below the ephemeral range and the rig's ports, so neither takes it before nginx listens.
async function freeUrl() {
  for (;;) {
    const port = randomInt(10_000, 20_000);
    const probe = createServer().listen(port, "127.0.0.1");
    if (await once(probe, "listening").catch(() => false)) {
      await once(probe.close(), "close");
      return `http://127.0.0.1:${port}`;
    }
  }
}

/** Starts a proxy for a node. It has a self-signed certificate, and only the setting that the manual requires. */
export async function startProxy(t, node) {
  const dir = await mkdtemp(join(tmpdir(), "latchkey-proxy-"));
  const { host, hostname, port } = new URL(await freeUrl());
  await promisify(execFile)("openssl", [
    "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=proxy", "-keyout", "key.pem", "-out", "cert.pem",
  ], { cwd: dir });
  await writeFile(join(dir, "nginx.conf"), `
    daemon off;
    master_process off;
    pid nginx.pid;
    error_log error.log;
    events {}
    http {
      access_log off;
      ${["client_body", "proxy", "fastcgi", "scgi", "uwsgi"].map((kind) => `${kind}_temp_path ${kind};`).join(" ")}
      server {
        listen ${host} ssl http2;
        ssl_certificate cert.pem;
        ssl_certificate_key key.pem;
        location / {
          proxy_pass ${node.url};
          proxy_set_header Host $http_host;
        }
      }
    }`);
  const nginx = spawn(process.env.NGINX ?? "nginx", ["-p", dir, "-c", join(dir, "nginx.conf")], { stdio: "ignore" });
  await once(nginx, "spawn");
  const closed = once(nginx, "close");
  t.after(async () => {
    nginx.kill("SIGKILL");
    await closed;
    await rm(dir, { recursive: true });
  });
  await eventually(async () => {
    const socket = connect(Number(port), hostname);
    await once(socket, "connect");
    socket.destroy();
  }, undefined);
  return { url: `https://${host}` };
}
