// HTTP/1.1 connections. A request through node:http costs more CPU than all other work for a lock.

import net from "node:net";
import tls from "node:tls";

import { ResponseParser, type Reply } from "./http.js";
import { Alarm, now } from "./time.js";

/** Idle connections close after this time, so a client that is dropped leaks none. */
const IDLE_TIMEOUT = 30_000;
const MAX_IDLE = 1024;
/** How long, and how many, connections wait for responses that no call needs. */
const DRAIN_TIMEOUT = 15_000;
const MAX_DRAINING = 16;
const TCP_KEEPALIVE = 15_000;
/** All connections share it, because each parses its data before the next read. */
const READ_BUFFER = Buffer.allocUnsafeSlow(64 << 10);

/** The TLS settings of an address. */
export type Security = Pick<tls.ConnectionOptions, "secureContext" | "servername">;

interface Exchange {
  parser: ResponseParser;
  resolve: (reply: Reply) => void;
  reject: (error: unknown) => void;
}

/** Carries one request at a time. */
export class Connection {
  idleSince = 0;
  readonly #socket: net.Socket;
  #exchange: Exchange | undefined;

  constructor(dial: (onread: net.OnReadOpts) => net.Socket) {
    this.#socket = dial({ buffer: READ_BUFFER, callback: (length) => this.#read(READ_BUFFER.subarray(0, length)) });
    this.#socket.setNoDelay(true).setKeepAlive(true, TCP_KEEPALIVE);
    this.#socket.on("error", (error) => this.#fail(error));
    this.#socket.on("end", () => this.#read(undefined));
    this.#socket.on("close", () => this.#read(undefined));
  }

  /** Whether it can carry another request. */
  get usable(): boolean {
    return !this.#exchange && !this.#socket.destroyed;
  }

  send(request: string, resolve: Exchange["resolve"], reject: Exchange["reject"]): void {
    this.#exchange = { parser: new ResponseParser(), resolve, reject };
    this.#socket.write(request);
  }

  /** Passes the outcome of the request in flight to `done` instead of its sender. It returns false if there is none. */
  divert(done: () => void): boolean {
    if (this.#exchange) this.#exchange = { parser: this.#exchange.parser, resolve: done, reject: done };
    return this.#exchange !== undefined;
  }

  /** Abandons the request in flight, without a result. */
  close(): void {
    this.#exchange = undefined;
    this.#socket.destroy();
  }

  /** Takes data, or undefined at the end of the stream. */
  #read(data: Buffer | undefined): true {
    const exchange = this.#exchange;
    if (!exchange) {
      this.close();
      return true;
    }
    try {
      const reply = data ? exchange.parser.push(data) : exchange.parser.end();
      if (!reply) return true;
      this.#exchange = undefined;
      if (!exchange.parser.keepsAlive) this.close();
      exchange.resolve(reply);
    } catch (error) {
      this.#fail(error);
    }
    return true;
  }

  #fail(error: unknown): void {
    this.#exchange?.reject(error);
    this.close();
  }
}

/** Opens the connections to one address, and keeps the idle ones. */
export class Connections {
  /** The most recently used comes last. */
  readonly #idle: Connection[] = [];
  #sweep: Alarm | undefined;
  #draining = 0;
  /** Lets the next connection skip most of the TLS handshake. */
  #tlsSession: Buffer | undefined;

  constructor(
    private readonly port: number,
    private readonly security: Security | undefined,
  ) {}

  dial(host: string): Connection {
    const { port, security } = this;
    return new Connection((onread) => {
      const target = { host, port, onread };
      if (!security) return net.connect(target);
      const socket = tls.connect({ ...target, ...security, session: this.#tlsSession });
      socket.on("session", (session) => (this.#tlsSession = session));
      return socket.on("error", () => (this.#tlsSession = undefined));
    });
  }

  takeIdle(): Connection | undefined {
    for (;;) {
      const connection = this.#idle.pop();
      if (!connection || connection.usable) return connection;
    }
  }

  /** Keeps a connection for a later request, or closes it if it cannot carry one. */
  put(connection: Connection): void {
    if (!connection.usable || this.#idle.length >= MAX_IDLE) {
      connection.close();
      return;
    }
    connection.idleSince = now();
    this.#idle.push(connection);
    if (!this.#sweep) this.#sweep = Alarm.after(IDLE_TIMEOUT, () => this.#closeExpired());
  }

  /** Like `put`, but lets an abandoned request finish. A new connection for each slow request would add to an overload. */
  putWhenAnswered(connection: Connection): void {
    let timeout: Alarm | undefined;
    const done = () => {
      this.#draining--;
      timeout?.cancel();
      this.put(connection);
    };
    if (this.#draining < MAX_DRAINING && connection.divert(done)) {
      this.#draining++;
      timeout = Alarm.after(DRAIN_TIMEOUT, done);
    } else {
      this.put(connection);
    }
  }

  /** Closes the connections that have been idle for at least a number of milliseconds. */
  closeIdle(minAge: number): void {
    const limit = now() - minAge;
    const count = this.#idle.findLastIndex(({ idleSince }) => idleSince <= limit) + 1;
    for (const connection of this.#idle.splice(0, count)) connection.close();
  }

  #closeExpired(): void {
    this.closeIdle(IDLE_TIMEOUT);
    const [oldest] = this.#idle;
    this.#sweep = oldest && Alarm.at(oldest.idleSince + IDLE_TIMEOUT, () => this.#closeExpired());
  }
}
