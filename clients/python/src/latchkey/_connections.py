"""HTTP/1.1 connections to one endpoint.

An HTTP library would bring the application into the path of a renewal, through its log handlers, its executor
and its instrumentation. So a connection writes its own requests, and parses responses with h11. A success
that arrives whole and has a plain Content-Length bypasses h11, which costs more than the rest of a call.
"""

import asyncio
import contextlib
import enum
import math
import re
import socket
from typing import Any

import h11

from ._endpoint import Endpoint
from ._engine import Engine
from ._resolver import Address, Resolver
from ._responses import VERSION
from ._timers import Alarm
from ._tls import Channel, ContextSource
from ._workers import Offload

# The most idle connections of each kind, if the descriptor limit allows so many.
MAX_IDLE = 1024
# Seconds for which an idle connection is kept: less than the 60 s of common proxies.
IDLE_TIMEOUT = 50.0
# Seconds to wait for a connection if the host has further addresses.
NEXT_ADDRESS_DELAY = 1.0
MAX_RESPONSE_BYTES = 32 << 20
MAX_HEAD_BYTES = 256 << 10

# RFC 9112 requires a recipient to accept whitespace before a chunk extension, but h11 rejects it.
_PADDED_CHUNK_SIZE = re.compile(rb"^([0-9A-Fa-f]+)[ \t]+;")
# A header that affects neither the framing nor the connection.
_NEUTRAL = rb"(?:(?!content-length:|transfer-encoding:|connection:(?! keep-alive\r))[a-z0-9-]+: [ -~]*\r\n)*"
# The head of a success with one Content-Length, on a connection that stays open.
_USUAL_HEAD = re.compile(
    rb"HTTP/1\.1 200 OK\r\n(?i:%scontent-length: ([0-9]{1,8})\r\n%s)\r\n" % (_NEUTRAL, _NEUTRAL)
)
_CLUSTER_HEADER = re.compile(rb"\r\nlatchkey-cluster: *([ -~]*?) *\r", re.IGNORECASE)
# Later requests repeat the value.
_CLUSTER_ID = re.compile(rb"[0-9A-Za-z]{1,64}")

# All connections read into it. asyncio would allocate 256 KiB for each read, which takes three system calls.
_input = memoryview(bytearray(64 << 10))


class Use(enum.Flag):
    """The kind of connection that a request needs."""

    ANY = 0
    VITAL = enum.auto()  # for a holder; other requests cannot take its last connection or its descriptors
    FRESH = enum.auto()  # a new one, because the idle ones may have died silently
    DRAIN = enum.auto()  # one that is worth keeping if the request is cancelled


class Connection(asyncio.BufferedProtocol):
    """Carries one request at a time. All its failures are OSErrors."""

    def __init__(self, engine: Engine, endpoint: Endpoint, address: Address, raw: socket.socket) -> None:
        self.address = address
        self._engine, self._prefix, self._raw = engine, endpoint.prefix, raw
        self._headers = f"Host: {endpoint.authority}\r\nContent-Type: application/json\r\n"
        self._awaits_head = False
        # The latest response has either a parser, or a complete body that is None once it has been read.
        self._http: h11.Connection | None = None
        self._body: bytes | None = None
        self._channel: Channel | None = None  # set after the TLS handshake
        self._unparsed = bytearray()
        self._chunked = False
        self._before_chunk = False  # whether the next line that is not empty has a chunk's size
        self._failure = "the connection was closed"
        self._transport: asyncio.Transport | None = None
        self._readable = asyncio.Event()
        self._received = 0
        self.closed = False
        self.retry_after = b""  # that header of the latest response
        self.cluster: str | None = None  # the ID that the latest response has named
        self.idle_since: float | None = None  # by the loop's clock; None while it is in use

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def get_buffer(self, sizehint: int) -> memoryview:
        return _input

    def buffer_updated(self, nbytes: int) -> None:
        self._receive(_input[:nbytes].tobytes())

    def _receive(self, data: bytes) -> None:
        self._received += len(data)
        if self._channel is not None:
            try:
                data = self._channel.decrypt(data)
                self._write(b"")
            except OSError as error:
                self._failure = str(error)
                return self.close()
        if (data and self.idle_since is not None) or self._received > MAX_RESPONSE_BYTES:
            return self.close()
        self._unparsed += data
        self._readable.set()
        if self._channel is not None and self._channel.ended:
            self.close()

    def connection_lost(self, error: Exception | None) -> None:
        self.closed = True
        self._readable.set()
        self._engine.loop.call_soon(self._engine.descriptors.refill)

    def close(self) -> None:
        if self.closed or self._engine.inherited:
            return
        self.closed = True
        with contextlib.suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)  # a forked child may have a copy of the descriptor
        if self._transport is not None:
            self._transport.abort()

    async def start_tls(self, channel: Channel, offload: Offload) -> None:
        while True:
            reply, done = await channel.handshake(self._take(len(self._unparsed)), offload)
            self._write(reply)
            if done:
                self._channel = channel
                return self._receive(self._take(len(self._unparsed)))
            while not self._unparsed:
                await self._await_data()

    async def send(self, path: str, body: bytes, token: str | None, cluster: str | None) -> int:
        """Send a POST request, or a GET request if the body is empty. Return the status of its response.

        Nothing needs escaping: the endpoint's parser and the checks of earlier responses have validated it.
        """
        if self.closed:
            raise ConnectionError(self._failure)
        self._received, self._awaits_head, self._http, self._body = 0, True, None, None
        headers = f"{self._headers}Authorization: {token}\r\n" if token else self._headers
        if cluster:
            headers += f"Latchkey-Cluster: {cluster}\r\n"
        method = "POST" if body else "GET"
        head = f"{method} {self._prefix}{path} HTTP/1.1\r\n{headers}Content-Length: {len(body)}\r\n\r\n"
        self._write(head.encode() + body)
        return await self._read_head()

    async def read(self) -> bytes | None:
        """Return the next part of the response's body, or None at its end."""
        if self._http is None:
            body, self._body = self._body, None
            return body
        event = await self._next_event(self._http)
        return bytes(event.data) if isinstance(event, h11.Data) else None

    async def read_all(self) -> bytes:
        parts = []
        while (part := await self.read()) is not None:
            parts.append(part)
        return b"".join(parts)

    async def discard_response(self) -> None:
        if self._awaits_head:
            await self._read_head()
        while self._http is not None and self._http.their_state is h11.SEND_BODY:
            await self._next_event(self._http)

    @property
    def reusable(self) -> bool:
        """Whether the response has ended, and the connection can carry another request."""
        if self.closed or self._awaits_head or self._unparsed:
            return False
        http = self._http
        return http is None or (http.their_state is http.our_state is h11.DONE and not http.trailing_data[0])

    async def _read_head(self) -> int:
        """Return the response's status. After a cancellation, another call continues."""
        if self._http is None:
            while not self._unparsed:
                await self._await_data()
            usual = _USUAL_HEAD.match(self._unparsed, 0, MAX_HEAD_BYTES)
            if usual and usual.end() + int(usual[1]) == len(self._unparsed):
                self._body = bytes(self._unparsed[usual.end() :])
                named = _CLUSTER_HEADER.search(self._unparsed, 0, usual.end())
                self.cluster = _cluster_id(named[1]) if named else None
                self._unparsed.clear()
                self._awaits_head, self.retry_after = False, b""
                return 200
            self._http, self._before_chunk = _new_parser(), False
        while not isinstance(event := await self._next_event(self._http), h11.Response):
            pass
        headers = dict(event.headers)
        self._awaits_head, self.retry_after = False, headers.get(b"retry-after", b"")
        self.cluster = _cluster_id(headers.get(b"latchkey-cluster", b""))
        return event.status_code

    async def _next_event(self, http: h11.Connection) -> object:
        try:
            while (event := http.next_event()) is h11.NEED_DATA:
                if (data := self._next_line(http)) or self.closed:
                    http.receive_data(data)
                else:
                    await self._await_data()
        except h11.ProtocolError as error:
            raise ConnectionError(
                self._failure if self.closed else f"invalid HTTP response: {error}"
            ) from None
        if event is h11.PAUSED or isinstance(event, h11.ConnectionClosed):
            raise ConnectionError(self._failure)
        if isinstance(event, h11.Response):
            self._before_chunk = self._chunked = b"transfer-encoding" in dict(event.headers)
        else:
            self._before_chunk = isinstance(event, h11.Data) and event.chunk_end
        return event

    def _next_line(self, http: h11.Connection) -> bytes:
        """Return the input up to the end of a line. Only a chunk's size has to be complete."""
        end = self._unparsed.find(b"\n") + 1
        if not self._before_chunk:
            is_body = http.their_state is h11.SEND_BODY
            return self._take(end if end and (self._chunked or not is_body) else len(self._unparsed))
        line = self._take(end)
        self._before_chunk = not line.strip()
        return _PADDED_CHUNK_SIZE.sub(rb"\1;", line)

    def _take(self, count: int) -> bytes:
        data = bytes(self._unparsed[:count])
        del self._unparsed[:count]
        return data

    async def _await_data(self) -> None:
        if self.closed:
            raise ConnectionError(self._failure)
        self._readable.clear()
        await self._readable.wait()

    def _write(self, data: bytes) -> None:
        if self._transport is not None and not self.closed:
            self._transport.write(self._channel.encrypt(data) if self._channel else data)


def _cluster_id(header: bytes) -> str | None:
    return header.decode() if _CLUSTER_ID.fullmatch(header) else None


def _new_parser() -> h11.Connection:
    """Return a parser that expects the response to a POST request."""
    http = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
    http.send(h11.Request(method="POST", target="/", headers=[("Host", "unsent")]))
    http.send(h11.EndOfMessage())
    return http


class Loan:
    """A connection for one request. Leaving the context returns it to its pool, or closes it."""

    def __init__(self, pool: "Connections", connection: Connection, use: Use) -> None:
        self._pool, self._connection, self._use = pool, connection, use

    def __enter__(self) -> Connection:
        return self._connection

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._pool.take_back(self._connection, self._use, error)


class Connections:
    """The connection pool of one endpoint. Only the background thread uses it."""

    def __init__(self, engine: Engine, endpoint: Endpoint, tls: ContextSource | None, timeout: float) -> None:
        self.url = endpoint.url
        self._engine, self._endpoint, self._timeout = engine, endpoint, timeout
        self._tls = tls if endpoint.secure else None
        self._offload = Offload(engine)
        self._resolver = Resolver(endpoint.host, endpoint.port)
        self._idle: dict[bool, list[Connection]] = {False: [], True: []}  # by whether they are vital
        self._max_idle = min(MAX_IDLE, engine.descriptors.for_idle())
        self._draining: asyncio.Task[None] | None = None
        self._expiry = Alarm(engine.timers, self._expire)
        self._expires = False  # whether that alarm is set

    async def borrow(self, use: Use) -> Loan:
        vital, spare = Use.VITAL in use, len(self._idle[True]) > 1
        connection = None if Use.FRESH in use else self._take(vital) or self._take(not vital and spare)
        return Loan(self, connection or await self._connect(vital), use)

    async def resolve(self) -> list[Address]:
        return await self._resolver.resolve()

    async def identify(self, address: Address) -> str | None:
        """Return the ID of the cluster at an address. The request is anonymous, and keeps no connection."""
        with contextlib.closing(await self._connect_to(address, False, None)) as connection:
            await connection.send(VERSION, b"", None, None)
            return connection.cluster

    def take_back(self, connection: Connection, use: Use, error: BaseException | None) -> None:
        idle = self._idle[Use.VITAL in use]
        if error is None:
            return self._put(connection, idle)
        keep = isinstance(error, asyncio.CancelledError) and Use.DRAIN in use and Use.FRESH not in use
        if keep and (self._draining is None or self._draining.done()):
            self._drain(connection, idle)
        else:
            connection.close()

    def _drain(self, connection: Connection, idle: list[Connection]) -> None:
        """A slow server makes releases overtake renewals. A dial for each would keep it slow."""
        timer = self._engine.loop.call_later(self._timeout, connection.close)
        self._draining = self._engine.spawn(connection.discard_response())
        self._draining.add_done_callback(lambda _: timer.cancel())
        self._draining.add_done_callback(lambda _: self._put(connection, idle))

    def close(self) -> None:
        self.close_idle()
        self._offload.close()

    def close_idle(self, before: float = math.inf) -> None:
        """Close the connections that became idle before a time of the loop."""
        if self._draining is not None:
            self._draining.cancel()
        self._close_older(before)

    def _close_older(self, before: float) -> None:
        for idle in self._idle.values():
            while idle and (idle[0].idle_since or 0) < before:
                idle.pop(0).close()
        oldest = min((idle[0].idle_since or 0 for idle in self._idle.values() if idle), default=math.inf)
        self._expiry.set(oldest + IDLE_TIMEOUT)
        self._expires = oldest < math.inf

    def _expire(self) -> None:
        self._close_older(self._engine.loop.time() - IDLE_TIMEOUT)

    def _take(self, vital: bool) -> Connection | None:
        idle = self._idle[vital]
        while idle:
            connection = idle.pop()
            connection.idle_since = None
            if not connection.closed:
                return connection
        return None

    def _put(self, connection: Connection, idle: list[Connection]) -> None:
        if len(idle) >= self._max_idle or not connection.reusable:
            return connection.close()
        connection.idle_since = now = self._engine.loop.time()
        idle.append(connection)
        if not self._expires:
            self._expiry.set(now + IDLE_TIMEOUT)
            self._expires = True

    async def _connect(self, vital: bool) -> Connection:
        async with asyncio.timeout(self._timeout):
            *others, last = await self._resolver.addresses()
            for address in others:
                with contextlib.suppress(OSError):
                    return await self._connect_to(address, vital, NEXT_ADDRESS_DELAY)
            return await self._connect_to(last, vital, None)

    async def _connect_to(self, address: Address, vital: bool, timeout: float | None) -> Connection:
        loop, descriptors = self._engine.loop, self._engine.descriptors
        raw = descriptors.new_socket(address[0], vital)
        try:
            async with asyncio.timeout(timeout):
                await loop.sock_connect(raw, address[1])
        except BaseException:
            raw.close()
            if not self._engine.inherited:
                descriptors.refill()
            raise
        connection = Connection(self._engine, self._endpoint, address, raw)
        try:
            await loop.create_connection(lambda: connection, sock=raw)
            if self._tls is not None:
                await connection.start_tls(Channel(self._tls, self._endpoint.server_name), self._offload)
        except BaseException:
            connection.close()
            raise
        return connection
