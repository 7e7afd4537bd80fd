// The worker thread. It acquires, renews and releases for all clients, whether or not the application's event loop runs.

import { createSecureContext, getCACertificates, type SecureContext } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { parentPort } from "node:worker_threads";

import { UnavailableError } from "../errors.js";
import { toFailure, type Failure, type Settings, type TlsSettings, type ToWorker, type Wanted } from "../messages.js";
import { Addresses } from "./addresses.js";
import { Cluster } from "./cluster.js";
import { CredentialSource } from "./credentials.js";
import { electionClaim } from "./election.js";
import { Hold } from "./hold.js";
import { lockClaim } from "./lock.js";
import { Logins } from "./login.js";
import { post } from "./parent.js";
import { Releases } from "./releases.js";
import { Renewals } from "./renewals.js";
import { hasCode, isGone, needsLogin } from "./responses.js";
import type { Services } from "./services.js";
import { IdleSessions } from "./sessions.js";
import { Transport } from "./transport.js";

interface Client extends Services {
  credentials: CredentialSource | undefined;
}

/** A client opens in its first call, so that an error in its settings fails that call and not the thread. */
const unopened = new Map<number, Settings>();
const clients = new Map<number, Client>();
const holds = new Map<number, Hold>();

parentPort?.on("message", (message: ToWorker) => {
  switch (message.kind) {
    case "open":
      unopened.set(message.client, message.settings);
      break;
    case "drop":
      unopened.delete(message.client);
      clients.delete(message.client);
      break;
    case "credentials":
      clients.get(message.client)?.credentials?.receive(message.result);
      break;
    case "acquire":
      void run(message.hold, message.client, message.wanted);
      break;
    case "abort":
      holds.get(message.hold)?.abort();
      break;
    case "finish":
      holds.get(message.hold)?.finish(message.outcome);
  }
});

function open(id: number): Client {
  const settings = unopened.get(id);
  if (!settings) throw new Error("the client is unknown");
  const { urls, tls, login, requestTimeoutMs } = settings;
  const credentials = login && new CredentialSource(login === "callback" ? () => post({ kind: "credentials", client: id }) : login);
  const cluster = new Cluster(new Addresses(urls, tls && secureContext(tls)), credentials && new Logins(credentials));
  const transport = new Transport(cluster, requestTimeoutMs);
  const client = { transport, renewals: new Renewals(transport), releases: new Releases(transport), idle: new IdleSessions(), credentials };
  unopened.delete(id);
  clients.set(id, client);
  return client;
}

function secureContext({ ca, defaultCas, ...others }: TlsSettings): SecureContext {
  // The list lacks the CAs of OpenSSL's store, so it replaces the defaults only if the application has changed them.
  const changed = defaultCas && !isDeepStrictEqual(defaultCas, getCACertificates("default"));
  return createSecureContext({ ...others, ca: changed ? defaultCas : ca });
}

async function run(id: number, clientId: number, wanted: Wanted): Promise<void> {
  const claim = wanted.kind === "lock" ? lockClaim(wanted) : electionClaim(wanted);
  let client = clients.get(clientId);
  let failure: Failure | undefined;
  let transient = false;
  try {
    client ??= open(clientId);
    const hold = new Hold(id, client, claim);
    holds.set(id, hold);
    await hold.run();
  } catch (error) {
    failure = toFailure(error);
    if (!failure.message.includes(claim.label)) failure.message = `cannot acquire ${claim.label}: ${failure.message}`;
    transient = client !== undefined && isTransient(client, error);
  }
  holds.delete(id);
  post({ kind: "ended", hold: id, failure, transient });
}

function isTransient({ transport, credentials }: Client, error: unknown): boolean {
  if (needsLogin(error)) return credentials?.canChange === true && transport.cluster.logins?.hasWorked === true;
  return error instanceof UnavailableError || isGone(error) || hasCode(error, "wrong_cluster");
}
