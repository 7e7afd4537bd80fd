// The worker of e2e/contract, whose package documentation describes the arguments, commands and events.

import { EventEmitter, once } from "node:events";
import { appendFileSync, readFileSync, writeSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, LockLostError, NotAcquiredError } from "latchkey-client";

const [mode, endpoints, name, ttl, identity, ...rest] = process.argv.slice(2);
const options = Object.fromEntries(rest.map((option) => option.split(/=(.*)/s, 2)));
const number = (option) => (option in options ? Number(options[option]) : undefined);
const ttlMs = Number(ttl) * 1000;
const caller = new AbortController();
const say = (line) => writeSync(1, `${line.replaceAll("\n", " ")}\n`);
const sayError = (error) => say(`error ${error}`);

const commands = [];
const input = new EventEmitter();
createInterface({ input: process.stdin })
  .on("line", (line) => {
    if (line === "cancel") caller.abort();
    else if (line === "fill_pool") fillPool();
    else commands.push(line);
    input.emit("line");
  })
  .on("close", () => process.exit());

/** Occupies the only thread of libuv's pool for good: nothing opens the other end of the FIFO. */
function fillPool() {
  void readFile(options.fifo);
  say("filled");
}

/** Returns the next command, or undefined if the signal aborts first. */
async function nextCommand(signal) {
  while (commands.length === 0 && !signal?.aborted) await once(input, "line", { signal }).catch(() => undefined);
  return signal?.aborted ? undefined : commands.shift();
}

async function credentials() {
  const [user, password] = (await readFile(options.credentials, "utf8")).split(":");
  return { user, password };
}

function connect() {
  const { random } = Math;
  Math.random = () => 0; // the test chooses the order of the endpoints
  try {
    const requestTimeoutMs = mode === "claim" ? number("wait_ms") : undefined;
    const tls = options.ca && { ca: readFileSync(options.ca) };
    return new Client({ endpoints, tls, requestTimeoutMs, credentials: options.credentials && credentials });
  } finally {
    Math.random = random;
  }
}

const client = connect();
const lockOptions = { ttlMs, holdAtLeastMs: number("hold_at_least_ms"), signal: caller.signal };
const lead = (work) => client.lead(name, { ttlMs, value: identity, signal: caller.signal }, work);
const holdInForm = (work) => (options.form === "lead" ? lead(work) : client.withLock(name, lockOptions, work));

/** Works until the signal aborts or a command ends the work, and returns that command. */
async function obey(signal) {
  for (;;) {
    const [command, milliseconds] = (await nextCommand(signal))?.split(" ") ?? [];
    if (milliseconds) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(milliseconds));
    if (command !== "block") return command;
    say(`unblocked ${signal.aborted ? "lost" : "held"}`);
  }
}

async function holdLock() {
  let started = false;
  let command;
  try {
    await client.withLock(name, { ...lockOptions, waitMs: number("wait_ms") }, async ({ token, signal }) => {
      started = true;
      say(`acquired ${token}`);
      command = await obey(signal);
      if (!command && signal.reason instanceof LockLostError) say(`lost ${signal.reason.reason}`);
      if (command === "throw") throw new Error("thrown");
    });
    if (command === "finish") say("result ok");
  } catch (error) {
    if (!started) throw error;
    if (command === "finish") say(`result ${error.reason}`);
    console.error(error);
  }
  if (command === "exit") process.exit();
}

/** Holds a lock until the process ends. */
function keep(own, lock) {
  return own.withLock(lock, { ttlMs }, async ({ token, signal }) => {
    say(`acquired ${token}`);
    await once(signal, "abort");
    say("lost");
  });
}

const modes = {
  async lock() {
    for (let attempt = 0; attempt < (number("attempts") ?? 1); attempt++) {
      try {
        return await holdLock();
      } catch (error) {
        if (!(error instanceof NotAcquiredError)) throw error;
        say("timeout");
      }
    }
  },

  lead: () =>
    lead(async ({ token, signal }) => {
      say(`leading ${token}`);
      if (!(await obey(signal))) say("stopped");
    }),

  work: () =>
    holdInForm(async ({ token, signal }) => {
      say(`acquired ${token}`);
      if (await nextCommand(signal)) return;
      say("stopping");
      await nextCommand();
    }),

  async service() {
    process.on("SIGTERM", () => caller.abort());
    while (!caller.signal.aborted) {
      await holdInForm(async () => {
        appendFileSync(options.journal, "begin\n");
        say("working");
        await sleep(number("work_ms"));
        appendFileSync(options.journal, "end\n");
      }).catch(console.error);
    }
    process.stdin.unref(); // nothing else may keep the process alive
  },

  async schedule() {
    const period = number("period_ms");
    const clock = () => Date.now() + number("skew_ms");
    void nextCommand().then(() => caller.abort());
    while (!caller.signal.aborted) {
      const tick = Math.floor(clock() / period) + 1;
      const run = async ({ token }) => {
        if (clock() - tick * period > number("late_ms")) return;
        say(`ran ${tick} ${token}`);
        await sleep(100);
      };
      await sleep(tick * period - clock() + 1, undefined, { signal: caller.signal })
        .then(() => client.withLock(name, { ...lockOptions, waitMs: 0 }, run))
        .catch(console.error);
    }
    process.exit();
  },

  async claim() {
    while ((await nextCommand()) === "try") {
      await client.withLock(name, { ...lockOptions, waitMs: 0 }, ({ token }) => token).then(
        (token) => say(`ran ${token}`),
        (error) => (error instanceof NotAcquiredError ? say("skipped") : sayError(error)),
      );
    }
  },

  async reuse() {
    const work = async ({ token }) => {
      say(`acquired ${token}`);
      await nextCommand();
    };
    for (;;) {
      const suffix = (await nextCommand()).slice("lock ".length);
      await client.withLock(name + suffix, { ttlMs }, work).then(() => say("released"), sayError);
    }
  },

  async nested() {
    const work = () => {
      say("ran");
      return client.withLock(options.also, { ttlMs, waitMs: 0 }, () => undefined);
    };
    try {
      await client.withLock(name, lockOptions, work);
    } catch (error) {
      if (!(error instanceof NotAcquiredError)) throw error;
      say(`not_acquired ${error}`);
    }
  },

  async fleet() {
    const [clients, period, began] = [number("clients"), number("period_ms"), performance.now()];
    const service = async (_, i) => {
      await sleep(((ttlMs / 4) * i) / clients);
      const own = connect();
      keep(own, `${name}/hold-${i}`).catch(sayError);
      for (let due = began + (period * i) / clients; ; due += period) {
        await sleep(Math.max(0, due - performance.now()));
        await own.withLock(`${name}/cycle-${i}`, { ttlMs }, () => undefined);
        say(`cycled ${i}`);
      }
    };
    await Promise.all(Array.from({ length: clients }, service));
  },

  async burst() {
    const held = keep(client, `${name}/hold-0`);
    await nextCommand();
    let grants = 0;
    const tryLock = (_, i) => client.withLock(`${name}/burst-${i}`, { ttlMs: number("burst_ttl_ms"), waitMs: 0 }, () => grants++);
    await Promise.allSettled(Array.from({ length: number("locks") }, tryLock));
    say(`granted ${grants}`);
    await held;
  },
};

say("ready");
await nextCommand();
await modes[mode]().catch((error) => error === caller.signal.reason || sayError(error));
say("done");
