// Parses HTTP/1.1 responses.

/** In bytes. It leaves room for a list of several thousand holders with their metadata. */
const MAX_RESPONSE = 32 << 20;
/** The limit for a response's headers, and for a line of the chunked encoding. */
const MAX_HEAD = 64 << 10;
const STATUS_LINE = /^HTTP\/1\.([01]) (\d{3})(?: |\r\n|$)/;
/** The headers that the client reads. */
const HEADERS = /\r\n(connection|content-length|latchkey-cluster|retry-after|transfer-encoding):([ -~\t]*)/gi;
const NOTHING: Buffer = Buffer.alloc(0);

/** An HTTP response that may not be Latchkey's. */
export interface Reply {
  status: number;
  text: string;
  retryAfterMs: number;
  clusterId: string | undefined;
}

type State = "head" | "body" | "bodyUntilClose" | "chunkSize" | "chunk" | "chunkEnd" | "trailer" | "done";

/** Reads one response. Its methods throw if that is malformed. */
export class ResponseParser {
  /** Whether the connection can carry another request after this response. */
  keepsAlive = false;
  readonly #reply: Reply = { status: 0, text: "", retryAfterMs: 0, clusterId: undefined };
  #state: State = "head";
  #unread = NOTHING;
  /** The missing bytes of the body or chunk. */
  #missing = 0;
  #received = 0;
  readonly #body: Buffer[] = [];

  /** Returns the response if it is complete. The caller may then overwrite `data`. */
  push(data: Buffer): Reply | undefined {
    this.#received += data.length;
    if (this.#received > MAX_RESPONSE) throw new Error("the response is too large");
    this.#unread = this.#unread.length === 0 ? data : Buffer.concat([this.#unread, data]);
    const copied = this.#body.length;
    while (this.#state !== "done") {
      if (this.#step()) continue;
      this.#body.push(...this.#body.splice(copied).map((part) => Buffer.from(part)));
      this.#unread = Buffer.from(this.#unread);
      return undefined;
    }
    if (this.#unread.length > 0) this.keepsAlive = false;
    return this.#finish();
  }

  /** Returns the response after the server has closed the connection. */
  end(): Reply {
    if (this.#state !== "bodyUntilClose") throw new Error("socket hang up");
    return this.#finish();
  }

  #finish(): Reply {
    const [only] = this.#body;
    this.#reply.text = (only && this.#body.length === 1 ? only : Buffer.concat(this.#body)).toString();
    return this.#reply;
  }

  /** Returns false if it needs more data. */
  #step(): boolean {
    if (this.#state === "body" || this.#state === "bodyUntilClose" || this.#state === "chunk") return this.#readContent();
    const delimiter = this.#state === "head" ? "\r\n\r\n" : "\r\n";
    const end = this.#unread.indexOf(delimiter, 0, "latin1");
    if (end < 0) {
      if (this.#unread.length > MAX_HEAD) throw malformed();
      return false;
    }
    const text = this.#unread.toString("latin1", 0, end);
    this.#unread = this.#unread.subarray(end + delimiter.length);
    this.#state = this.#state === "head" ? this.#readHead(text) : this.#readChunkLine(text);
    return true;
  }

  #readContent(): boolean {
    const part = this.#unread.subarray(0, this.#missing);
    this.#body.push(part);
    this.#unread = part.length === this.#unread.length ? NOTHING : this.#unread.subarray(part.length);
    this.#missing -= part.length;
    if (this.#missing > 0) return false;
    this.#state = this.#state === "chunk" ? "chunkEnd" : "done";
    return true;
  }

  #readHead(head: string): State {
    const statusLine = STATUS_LINE.exec(head);
    if (!statusLine) throw malformed();
    const status = Number(statusLine[2]);
    if (status < 200) return "head"; // an interim response
    const headers = new Map<string, string>();
    for (let match = HEADERS.exec(head); match; match = HEADERS.exec(head)) {
      const name = (match[1] ?? "").toLowerCase();
      const value = (match[2] ?? "").trim();
      const earlier = headers.get(name);
      // Different values form a list, which is not valid as a length.
      headers.set(name, earlier === undefined || earlier === value ? value : `${earlier}, ${value}`);
    }
    this.#reply.status = status;
    this.#reply.retryAfterMs = Number(headers.get("retry-after")) * 1000 || 0;
    this.#reply.clusterId = headers.get("latchkey-cluster") || undefined;
    this.keepsAlive = statusLine[1] === "1" && !/close/i.test(headers.get("connection") ?? "");

    if (status === 204 || status === 304) return "done";
    if (/chunked$/i.test(headers.get("transfer-encoding") ?? "")) return "chunkSize";
    const length = headers.get("content-length");
    if (length === undefined) {
      this.keepsAlive = false;
      this.#missing = Infinity;
      return "bodyUntilClose";
    }
    if (!/^\d+$/.test(length)) throw malformed();
    this.#missing = Number(length);
    return "body";
  }

  #readChunkLine(line: string): State {
    if (this.#state === "trailer") return line === "" ? "done" : "trailer";
    if (this.#state === "chunkEnd") {
      if (line !== "") throw malformed();
      return "chunkSize";
    }
    if (!/^[0-9a-f]+[ \t]*(;|$)/i.test(line)) throw malformed();
    this.#missing = Number.parseInt(line, 16);
    return this.#missing === 0 ? "trailer" : "chunk";
  }
}

/** The error quotes nothing, because a foreign service may echo a password. */
function malformed(): Error {
  return new Error("not a valid HTTP response");
}
