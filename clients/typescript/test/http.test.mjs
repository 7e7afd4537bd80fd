import assert from "node:assert/strict";
import { test } from "node:test";

import { ResponseParser } from "../dist/worker/http.js";

/** Feeds a response in pieces, through one buffer that it overwrites as a connection does. */
function parse(response, size) {
  const parser = new ResponseParser();
  const bytes = Buffer.from(response);
  const buffer = Buffer.alloc(size);
  for (let start = 0; start < bytes.length; start += size) {
    const reply = parser.push(buffer.subarray(0, bytes.copy(buffer, 0, start)));
    buffer.fill(0);
    if (reply) return { ...reply, keepsAlive: parser.keepsAlive };
  }
  return { ...parser.end(), keepsAlive: parser.keepsAlive };
}

const OK = "HTTP/1.1 200 OK\r\n";
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`;

for (const [title, [response, differences]] of Object.entries({
  "a length": [`${OK}content-LENGTH:4\r\n\r\nZoë`],
  chunks: [`${CHUNKED}2;note\r\nZo\r\n02\r\në\r\n0\r\nTrailer: x\r\n\r\n`],
  "an interim response": [`HTTP/1.1 100 Continue\r\n\r\n${OK}Content-Length: 4\r\n\r\nZoë`],
  "no length": [`${OK}\r\nZoë`, { keepsAlive: false }],
  "a closing connection": [`${OK}Connection: Close\r\nContent-Length: 4\r\n\r\nZoë`, { keepsAlive: false }],
  "HTTP/1.0": ["HTTP/1.0 200\r\nContent-Length: 4\r\n\r\nZoë", { keepsAlive: false }],
  "no content": ["HTTP/1.1 204 No Content\r\n\r\n", { status: 204, text: "" }],
  headers: [
    "HTTP/1.1 429 Busy\r\nRetry-After: 2\r\nLatchkey-Cluster: f00\r\nX-Retry-After: 9\r\nContent-Length: 0\r\n\r\n",
    { status: 429, text: "", retryAfterMs: 2000, clusterId: "f00" },
  ],
})) {
  test(`a response with ${title} is read however it is split`, () => {
    const expected = { status: 200, text: "Zoë", retryAfterMs: 0, clusterId: undefined, keepsAlive: true, ...differences };
    for (let size = 1; size <= Buffer.byteLength(response); size++) assert.deepEqual(parse(response, size), expected);
  });
}

test("data after a response ends the connection", () => {
  assert.equal(parse(`${OK}Content-Length: 1\r\n\r\nab`, 100).keepsAlive, false);
});

test("a truncated, malformed or endless response fails", () => {
  for (const [response, message] of [
    [`${OK}Content-Length: 5\r\n\r\nabc`, /hang up/],
    [`${CHUNKED}1\r\na\r\n`, /hang up/],
    ["SSH-2.0-OpenSSH\r\n\r\n", /not a valid/],
    [`${OK}Content-Length: -1\r\n\r\n`, /not a valid/],
    [`${OK}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab`, /not a valid/],
    [`${CHUNKED}x\r\n`, /not a valid/],
    [`${CHUNKED}1\r\nab\r\n`, /not a valid/],
    [OK + "x".repeat(1 << 17), /not a valid/],
    [`${OK}\r\n${"x".repeat(33 << 20)}`, /too large/],
  ]) {
    assert.throws(() => parse(response, 1 << 16), message);
  }
});
