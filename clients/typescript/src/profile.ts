// Turns a client's options into the settings of the worker thread. No message quotes a secret.

import { describe } from "./errors.js";
import { asObject } from "./json.js";
import type { CallbackResult, TlsSettings } from "./messages.js";
import type { Profile } from "./thread.js";
import type { ClientOptions, TlsOptions } from "./types.js";

type Pems = Pick<TlsSettings, "ca" | "cert" | "key">;

/** The options must have passed `checkClient`. */
export function profileOf(options: ClientOptions): Profile {
  const { user, password = "", credentials, tls, requestTimeoutMs = 10_000 } = options;
  const pems = readPems(tls ?? {});
  const urls = parseEndpoints(options);
  const secure = urls.some((url) => url.startsWith("https:"));
  const login = user === undefined ? credentials && ("callback" as const) : { user, password };
  return {
    settings: () => ({ urls, tls: secure ? withDefaults(pems) : undefined, login, requestTimeoutMs }),
    credentials: () => callBack(credentials),
  };
}

async function callBack(credentials: ClientOptions["credentials"]): Promise<CallbackResult> {
  try {
    const { user, password } = asObject(await credentials?.());
    if (typeof user === "string" && typeof password === "string") return { user, password };
    return { problem: "must return { user, password } with two strings" };
  } catch (error) {
    // The message could quote the secret, as that of JSON.parse does.
    const { code, name } = asObject(error);
    return { problem: `threw ${[code, name].find((text) => typeof text === "string") ?? "an error"}` };
  }
}

/** Returns the URLs in random order, so that a fleet neither starts nor fails over at the same node. */
function parseEndpoints({ endpoints = "127.0.0.1:2379", tls }: ClientOptions): string[] {
  const list = [endpoints].flat().join(",");
  if (list.includes("@")) throw new TypeError("an endpoint must not contain credentials; pass user and password");
  const urls = list
    .split(",")
    .map((address) => address.trim())
    .filter((address) => address !== "")
    .map((address) => ({ url: parseUrl(address, tls !== undefined), rank: Math.random() }))
    .sort((a, b) => a.rank - b.rank)
    .map(({ url }) => url.href);
  if (urls.length === 0) throw new TypeError("endpoints must not be empty");
  return urls;
}

function parseUrl(address: string, secure: boolean): URL {
  const full = address.includes("://") ? address : `${secure ? "https" : "http"}://${address}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (!url || !["http:", "https:"].includes(url.protocol) || url.search || (full !== address && !/:\d+(\/|$)/.test(address))) {
    throw new TypeError(`invalid endpoint ${JSON.stringify(address.split("?")[0])}: use HOST:PORT, or an http or https URL without a query`);
  }
  if (secure && url.protocol !== "https:") throw new TypeError(`endpoint ${address} does not use TLS, but tls is set`);
  return url;
}

function readPems({ ca, cert, key }: TlsOptions): Pems {
  const text = (pem: string | Uint8Array | undefined) => (pem === undefined ? undefined : Buffer.from(pem).toString());
  const pems = { ca: text(ca), cert: text(cert), key: text(key) };
  try {
    const { X509Certificate } = process.getBuiltinModule("node:crypto");
    if (pems.ca !== undefined) new X509Certificate(pems.ca); // createSecureContext ignores an invalid CA
    if (pems.ca ?? pems.cert) process.getBuiltinModule("node:tls").createSecureContext(pems);
  } catch (error) {
    throw new TypeError(`tls has an invalid certificate or key: ${describe(error)}`, { cause: error });
  }
  return pems;
}

function withDefaults(pems: Pems): TlsSettings {
  const tls = process.getBuiltinModule("node:tls");
  const defaultCas = pems.ca === undefined ? tls.getCACertificates("default") : undefined;
  return { ...pems, defaultCas, minVersion: tls.DEFAULT_MIN_VERSION, ciphers: tls.DEFAULT_CIPHERS };
}
