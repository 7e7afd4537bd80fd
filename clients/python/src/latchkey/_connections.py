"""HTTP/1.1 connections to one endpoint.

They use h11 directly. An HTTP library would bring the application into the path of a renewal, through
its log handlers, its executor and its instrumentation.
"""

import asyncio
import contextlib
import enum
import math
import re
import socket
from collections.abc import AsyncIterator
from typing import Any

import h11

from ._endpoint import Endpoint
from ._engine import Engine
from ._resolver import Address, Resolver
from ._tls import Channel, ContextSource
from ._workers import Offload

MAX_IDLE = 16
# Seconds for which an idle connection is kept: less than the 60 s of common proxies.
IDLE_TIMEOUT = 50.0
# Seconds to wait for a connection if the host has further addresses.
NEXT_ADDRESS_DELAY = 1.0
MAX_RESPONSE_BYTES = 32 << 20
MAX_HEAD_BYTES = 256 << 10

# RFC 9112 requires a recipient to accept whitespace before a chunk extension, but h11 rejects it.
_PADDED_CHUNK_SIZE = re.compile(rb"^([0-9A-Fa-f]+)[ \t]+;")


class Use(enum.Flag):
    """The kind of connection that a request needs."""

    ANY = 0
    VITAL = enum.auto()  # for a holder; other requests cannot take its last connection or its descriptors
    FRESH = enum.auto()  # a new one, because the idle ones may have died silently
    DRAIN = enum.auto()  # one that is worth keeping if the request is cancelled


class Connection(asyncio.Protocol):
    """Carries one request at a time. All its failures are OSErrors."""

    def __init__(self, engine: Engine, raw: socket.socket) -> None:
        self._engine, self._raw = engine, raw
        self._http = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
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
        self.expiry: asyncio.TimerHandle | None = None  # set while it is idle

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += len(data)
        if self._channel is not None:
            try:
                data = self._channel.decrypt(data)
                self._write(b"")
            except OSError as error:
                self._failure = str(error)
                return self.close()
        if (data and self.expiry is not None) or self._received > MAX_RESPONSE_BYTES:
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
                return self.data_received(self._take(len(self._unparsed)))
            while not self._unparsed:
                await self._await_data()

    async def send(self, target: str, headers: list[tuple[str, str]], body: bytes) -> int:
        """Send a POST request, and return the status of its response."""
        if self.closed:
            raise ConnectionError(self._failure)
        self._received = 0
        head = h11.Request(method="POST", target=target, headers=headers)
        for part in head, h11.Data(data=body), h11.EndOfMessage():
            self._write(self._http.send(part) or b"")
        while not isinstance(event := await self._next_event(), h11.Response):
            pass
        self.retry_after = dict(event.headers).get(b"retry-after", b"")
        return event.status_code

    async def read(self) -> bytes | None:
        """Return the next part of the response's body, or None at its end."""
        event = await self._next_event()
        return bytes(event.data) if isinstance(event, h11.Data) else None

    async def read_all(self) -> bytes:
        parts = []
        while (part := await self.read()) is not None:
            parts.append(part)
        return b"".join(parts)

    async def discard_response(self) -> None:
        while self._http.their_state in (h11.SEND_RESPONSE, h11.SEND_BODY):
            await self._next_event()

    def recycle(self) -> bool:
        """Prepare for another request, and report whether that is possible."""
        http = self._http
        if self.closed or http.their_state is not h11.DONE or http.our_state is not h11.DONE:
            return False
        http.start_next_cycle()
        return not http.trailing_data[0] and not self._unparsed

    async def _next_event(self) -> object:
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                if (data := self._next_line()) or self.closed:
                    self._http.receive_data(data)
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

    def _next_line(self) -> bytes:
        """Return the input up to the end of a line. Only a chunk's size has to be complete."""
        end = self._unparsed.find(b"\n") + 1
        if not self._before_chunk:
            is_body = self._http.their_state is h11.SEND_BODY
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


class Connections:
    """The connection pool of one endpoint. Only the background thread uses it."""

    def __init__(self, engine: Engine, endpoint: Endpoint, tls: ContextSource | None, timeout: float) -> None:
        self.url = endpoint.url
        self._engine, self._endpoint, self._timeout = engine, endpoint, timeout
        self._tls = tls if endpoint.secure else None
        self._offload = Offload(engine)
        self._resolver = Resolver(endpoint.host, endpoint.port)
        self._idle: dict[bool, list[Connection]] = {False: [], True: []}  # by whether they are vital
        self._draining: asyncio.Task[None] | None = None

    @contextlib.asynccontextmanager
    async def request(
        self, path: str, body: bytes, token: str | None, use: Use
    ) -> AsyncIterator[tuple[int, Connection]]:
        """Send a request, and yield its status and the connection from which to read its body."""
        headers = [
            ("Host", self._endpoint.authority),
            ("Content-Type", "application/json"),
            ("Content-Length", str(len(body))),
        ]
        if token:
            headers.append(("Authorization", token))
        vital, spare = Use.VITAL in use, len(self._idle[True]) > 1
        connection = None if Use.FRESH in use else self._take(vital) or self._take(not vital and spare)
        connection = connection or await self._connect(vital)
        try:
            yield await connection.send(self._endpoint.prefix + path, headers, body), connection
        except BaseException as error:
            keep = isinstance(error, asyncio.CancelledError) and Use.DRAIN in use and Use.FRESH not in use
            if keep and (self._draining is None or self._draining.done()):
                self._drain(connection, self._idle[vital])
            else:
                connection.close()
            raise
        self._put(connection, self._idle[vital])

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
        for idle in self._idle.values():
            while idle and (expiry := idle[0].expiry) and expiry.when() - IDLE_TIMEOUT < before:
                expiry.cancel()
                idle.pop(0).close()

    def _take(self, vital: bool) -> Connection | None:
        idle = self._idle[vital]
        while idle:
            connection = idle.pop()
            if connection.expiry is not None:
                connection.expiry.cancel()
            connection.expiry = None
            if not connection.closed:
                return connection
        return None

    def _put(self, connection: Connection, idle: list[Connection]) -> None:
        def expire() -> None:
            idle.remove(connection)
            connection.close()

        if len(idle) < MAX_IDLE and connection.recycle():
            connection.expiry = self._engine.loop.call_later(IDLE_TIMEOUT, expire)
            idle.append(connection)
        else:
            connection.close()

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
        connection = Connection(self._engine, raw)
        try:
            await loop.create_connection(lambda: connection, sock=raw)
            if self._tls is not None:
                await connection.start_tls(Channel(self._tls, self._endpoint.server_name), self._offload)
        except BaseException:
            connection.close()
            raise
        return connection
