// The application's side of the worker thread, which sends all requests.
//
// The modules of the application's thread get Node's modules from process.getBuiltinModule.
// An import compiles to require, which an ES module bundle lacks.

import type { Worker } from "node:worker_threads";

import { Clock } from "./clock.js";
import { Deadline } from "./deadline.js";
import { describe, LatchkeyError, warn } from "./errors.js";
import type { CallbackResult, FromWorker, Granted, HoldEvent, Settings, ToWorker, Wanted } from "./messages.js";
import { WORKER_SOURCE } from "./worker-source.js";

const debug = process.getBuiltinModule("node:util").debuglog("latchkey");

/** What the worker needs from a client. */
export interface Profile {
  settings: () => Settings;
  credentials: () => Promise<CallbackResult>;
}

/** A grant, with the shared memory that tells whether it is still valid. */
export interface Held {
  token: bigint;
  clock: Clock;
  deadline: Deadline;
}

export interface HoldListener {
  grant(held: Held): void;
  receive(event: HoldEvent): void;
  /** Replaces all further events if the worker has died. */
  abandon(why: string): void;
}

export class Thread {
  static #current: Thread | undefined;

  readonly #worker: Worker;
  readonly #holds = new Map<number, HoldListener>();
  readonly #clientIds = new WeakMap<Profile, number>();
  readonly #clients = new Map<number, WeakRef<Profile>>();
  /** A client has no close, so the worker forgets it after its garbage collection. */
  readonly #collected = new FinalizationRegistry<number>((client) => {
    this.#clients.delete(client);
    this.send({ kind: "drop", client });
  });
  #lastId = 0;
  #memory: { clock: Clock; deadlines: Deadline["block"] } | undefined;

  /** Returns the running thread, or starts one. `label` names the caller's claim in errors. */
  static get(label: string): Thread {
    try {
      Thread.#current ??= new Thread();
      return Thread.#current;
    } catch (error) {
      throw new LatchkeyError(`cannot acquire ${label}: cannot start the client's worker thread: ${describe(error)}`, { cause: error });
    }
  }

  private constructor() {
    this.#worker = startWorker();
    this.#worker.on("message", (messages: FromWorker[]) => {
      for (const message of messages) this.#receive(message);
    });
    this.#worker.on("error", (error) => this.#die(describe(error)));
    this.#worker.on("exit", (code) => this.#die(`exit code ${code}`));
    this.#worker.unref();
  }

  /** Starts a hold, and returns its ID. The process stays alive until the hold has ended. */
  acquire(profile: Profile, wanted: Wanted, listener: HoldListener): number {
    const client = this.#clientIds.get(profile) ?? this.#open(profile);
    const hold = ++this.#lastId;
    this.send({ kind: "acquire", client, hold, wanted });
    this.#holds.set(hold, listener);
    if (this.#holds.size === 1) this.#worker.ref();
    return hold;
  }

  send(message: ToWorker): void {
    this.#worker.postMessage(message);
  }

  #open(profile: Profile): number {
    const client = ++this.#lastId;
    this.send({ kind: "open", client, settings: profile.settings() });
    this.#clientIds.set(profile, client);
    this.#clients.set(client, new WeakRef(profile));
    this.#collected.register(profile, client);
    return client;
  }

  #receive(message: FromWorker): void {
    switch (message.kind) {
      case "warning":
        warn(message.text);
        break;
      case "debug":
        debug("%s", message.text);
        break;
      case "credentials":
        void this.#sendCredentials(message.client);
        break;
      case "memory":
        this.#memory = { clock: new Clock(message.clock), deadlines: message.deadlines };
        break;
      case "granted":
        this.#grant(message);
        break;
      case "lost":
        this.#holds.get(message.hold)?.receive(message);
        break;
      case "ended":
        this.#holds.get(message.hold)?.receive(message);
        this.#holds.delete(message.hold);
        if (this.#holds.size === 0) this.#worker.unref();
    }
  }

  #grant({ hold, token, cell }: Granted): void {
    if (!this.#memory) throw new LatchkeyError("the client's worker thread has sent a grant without its memory");
    const { clock, deadlines } = this.#memory;
    this.#holds.get(hold)?.grant({ token: BigInt(token), clock, deadline: new Deadline(deadlines, cell) });
  }

  async #sendCredentials(client: number): Promise<void> {
    const result = await this.#clients.get(client)?.deref()?.credentials();
    if (result) this.send({ kind: "credentials", client, result });
  }

  #die(cause: string): void {
    if (Thread.#current === this) Thread.#current = undefined;
    for (const listener of this.#holds.values()) listener.abandon(`the client's worker thread has stopped: ${cause}`);
    this.#holds.clear();
  }
}

function startWorker(): Worker {
  // The worker does not inherit Node's flags, so it must not do what the application may not.
  const permission = process.permission as typeof process.permission | undefined;
  const missing = ["worker", "net"].filter((scope) => permission?.has(scope) === false);
  if (missing.length > 0) throw new Error(`Node's permission model denies it; add ${missing.map((scope) => `--allow-${scope}`).join(" and ")}`);

  const { Worker } = process.getBuiltinModule("node:worker_threads");
  return new Worker(WORKER_SOURCE, {
    eval: true,
    name: "latchkey",
    workerData: { debug: debug.enabled },
    // The application's preloaded modules must not run again. They could open its ports, or block the renewals.
    execArgv: [],
    env: { ...process.env, NODE_OPTIONS: "", NODE_DEBUG: "" },
    // The worker prints nothing. Without these options, Node would open the process's streams.
    stdout: true,
    stderr: true,
  });
}
