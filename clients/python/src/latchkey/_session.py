"""The lease of one acquire.

Each acquire has a session of its own. Closing it releases the lock, and also makes every delayed or
duplicated attempt of the acquire fail, so none can take the lock again.
"""

import asyncio
import math
import threading
from collections.abc import Callable

from ._errors import Error, LockLost
from ._lifetime import Lifetime, clock
from ._transport import MAX_RETRY_PAUSE, Json, Response, Transport

RENEWALS_PER_TTL = 3
# Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare.
MAX_RENEWAL_INTERVAL = 5.0
# Bounds how late the end is announced after a system suspend, which the event loop does not count.
CHECK_INTERVAL = 0.5


class Session:
    """Renews a lease until it is closed or lost."""

    def __init__(
        self, transport: Transport, name: str, opened: Response, on_closed: Callable[["Session"], None]
    ) -> None:
        self._on_closed = on_closed
        self._transport = transport
        self._name = name
        self.id: str = opened.body["session_id"]
        self.ttl: float = opened.body["ttl_ms"] / 1000
        self.lifetime = Lifetime(opened.sent, self.ttl)
        self.holder: Json | None = None  # identifies the grant, once there is one
        self.ended = asyncio.Event()
        self.ended_for_threads = threading.Event()
        self.on_end: Callable[[], object] | None = None
        self.released = False  # by the holder, while it still held the lock
        self._closing: asyncio.Task[None] | None = None
        self._renewing = transport.spawn(self._renew(opened.sent))
        self._timer = asyncio.get_running_loop().call_soon(self._check)

    @classmethod
    async def open(
        cls, transport: Transport, name: str, ttl: float, on_closed: Callable[["Session"], None]
    ) -> "Session":
        # A repeated attempt opens an extra session, which expires unused.
        response = await transport.call("sessions", {"ttl_ms": math.ceil(ttl * 1000)})
        if response.status != 200:
            raise response.error()
        return cls(transport, name, response, on_closed)

    def lost(self) -> LockLost:
        reason = self.lifetime.reason or (
            f"its lease was not renewed in time; last failure: {self._transport.last_failure}"
        )
        return LockLost(f"lock {self._name!r} is not held: {reason}")

    def close(self, reason: str) -> asyncio.Task[None]:
        """End the lifetime, then revoke the lease in the background. It is idempotent."""
        self._end(reason)
        if self._closing is None:
            self._closing = self._transport.spawn(self._revoke())
            self._closing.add_done_callback(lambda _: self._on_closed(self))
        return self._closing

    async def _revoke(self) -> None:
        response = await self._transport.call("sessions/close", {"session_id": self.id})
        if response.status != 200:
            raise response.error()

    def _end(self, reason: str) -> None:
        self.lifetime.end(reason)
        self._check()

    def _check(self) -> None:
        self._timer.cancel()
        if remaining := self.lifetime.remaining():
            self._timer = asyncio.get_running_loop().call_later(min(remaining, CHECK_INTERVAL), self._check)
        elif not self.ended.is_set():
            self._renewing.cancel()
            self.ended.set()
            self.ended_for_threads.set()
            if self.on_end is not None:
                self.on_end()

    async def _renew(self, last_sent: float) -> None:
        interval = min(self.ttl / RENEWALS_PER_TTL, MAX_RENEWAL_INTERVAL)
        while True:
            await asyncio.sleep(last_sent + interval - clock())
            try:
                # Renewing the lock renews its session, and also checks that the lock is still held.
                if self.holder is not None:
                    response = await self._transport.renew("locks/renew", self.holder, self.ttl)
                else:
                    response = await self._transport.renew(
                        "sessions/renew", {"session_id": self.id}, self.ttl
                    )
                if response.status == 403 and not response.denied:
                    self._end("it was force-released, or its lease ended")
                    return
                if response.status != 200:
                    raise response.error()
            except Error as error:
                # The lease still runs, so only the lifetime decides when to give up.
                self._transport.last_failure = str(error)
                await asyncio.sleep(MAX_RETRY_PAUSE)
            else:
                last_sent = response.sent
                self.lifetime.renewed(last_sent, self.ttl)
