"""An acquire that blocks at the server.

Its connection can die silently, and a proxy closes it if it is idle. The client therefore *refreshes* the
request: it sends another attempt on a new connection. `keep_position` keeps the queue entry for only five
seconds, and the new attempt may reach a frozen node. So the previous attempt stays open too, if there are
enough descriptors.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import ClassVar

from ._attempts import Attempt, Attempts, Refused, Sent
from ._connections import Use
from ._engine import Deferred
from ._lifetime import clock
from ._pacing import EARLIEST, Backoff, earlier
from ._responses import ACQUIRE, Json, Response
from ._transport import Transport

# The longest time between two refreshes, in seconds. It is well below a proxy's idle timeout of 15 s.
REFRESH_INTERVAL = 10.0
# The first refresh comes sooner, because the first attempt may not have arrived.
FIRST_REFRESH = 2.0
# A waiter that is far back in its queue keeps an attempt for at least so long, unless that fails.
FAR_BACK_REFRESH = 35.0
# Seconds after which the first attempt gets a task that refreshes it. A free lock is granted sooner.
PROMPT = 0.1
# The least seconds between two early refreshes: at first, and at most. A slow server needs time to respond.
MIN_SPACING = 1.0
MAX_SPACING = 8.0
# The longest pause of a queued waiter, in seconds. It must return before its position expires.
MAX_PAUSE = 3.0
# A waiter without a connection of its own borrows one for so many seconds and round trips, at this interval.
VISIT = 0.1
VISIT_ROUND_TRIPS = 6
VISIT_INTERVAL = 2.0


class Waiting:
    """Sends one acquire until it has a definite response."""

    _terms: ClassVar[Json] = {"keep_position": True}

    def __init__(
        self, transport: Transport, request: Json, deadline: float, cluster: str | None = None
    ) -> None:
        self._transport, self._request, self._deadline = transport, request, deadline
        self._cluster = cluster
        self._descriptors = transport.engine.descriptors
        self._attempts = Attempts(transport.engine)
        self._endpoint = transport.calls.preferred
        self._retry_at = 0.0  # the end of the pause after a failure, by clock()
        self._queued = False  # whether an attempt may have entered the queue
        self._doubt = asyncio.Event()  # set if an attempt has failed, or other requests have failed over
        self._spacing = MIN_SPACING
        self._count = 0  # of all attempts
        self._started = 0.0  # the start of the latest attempt, by clock()

    async def response(self) -> Response:
        transport, attempts, backoff = self._transport, self._attempts, Backoff()
        if self._descriptors.may_block():
            self._start(Use.ANY)
            sending = Deferred(transport.engine, PROMPT, self._refresh)
        else:
            sending = Deferred(transport.engine, 0, self._send)
        transport.on_failover.add(self._follow)
        try:
            with attempts:
                while not (won := await attempts.result(math.inf)):
                    for sent, error in attempts.failed:
                        pause, onward = backoff.after(error)
                        self._queued |= bool(attempts.running) or not isinstance(error, Refused)
                        self._retry_at = clock() + min(pause, earlier(MAX_PAUSE) if self._queued else pause)
                        if onward and sent.endpoint == self._endpoint:
                            self._endpoint = (sent.endpoint + 1) % transport.endpoints
                        self._doubt.set()
                    sending.start()
                return won[1] if self._count == 1 else won[1]._replace(repeated=True)
        finally:
            transport.on_failover.discard(self._follow)
            sending.cancel()

    def _follow(self) -> None:
        self._endpoint = self._transport.calls.preferred
        self._doubt.set()

    async def _send(self) -> None:
        await self._await_connection()
        self._start(Use.ANY)
        await self._refresh()

    def _first_refresh(self) -> float:
        return min(FIRST_REFRESH + 4 * self._transport.pacing.latency, REFRESH_INTERVAL)

    async def _refresh(self) -> None:
        lock = self._request.get("lock_key") or tuple(self._request.get("keys", ()))
        with self._transport.crowds.joining(lock) as is_far_back:
            await self._keep_refreshing(is_far_back)

    async def _keep_refreshing(self, is_far_back: Callable[[], bool]) -> None:
        interval = first = self._first_refresh()
        while True:
            early = await self._await_refresh(interval)
            if self._count == 1 and not early:
                # The server may have become slow. If the path is bad, a stalled call's probe finds out.
                longer = self._first_refresh() + (FIRST_REFRESH if self._transport.calls.stalled else 0)
                early = longer > interval and await self._await_refresh(longer)
            while not early and self._attempts.running and is_far_back():
                if (age := clock() - self._started) >= FAR_BACK_REFRESH:
                    break
                early = await self._await_refresh(age + REFRESH_INTERVAL)
            await asyncio.sleep(self._retry_at - clock())
            interval, running = REFRESH_INTERVAL, len(self._attempts.running)
            self._attempts.keep_newest(1 if self._descriptors.may_block() else 0)
            self._queued |= running > 0
            if self._endpoint != self._transport.calls.preferred:  # no renewal notices if that node is frozen
                if early or not running:
                    interval = first
                else:
                    self._endpoint = (self._endpoint + 1) % self._transport.endpoints
            self._start(Use.FRESH if running else Use.ANY)

    async def _await_connection(self) -> None:
        """While waiters have too many connections, borrow one briefly to enter the queue or get the grant."""
        visit_at = 0.0
        while not self._descriptors.may_block() and clock() < self._deadline:
            if clock() >= max(visit_at, self._retry_at):
                async with self._transport.visits:
                    length = VISIT + VISIT_ROUND_TRIPS * self._transport.pacing.steady_latency
                    await asyncio.wait([self._start(Use.ANY)], timeout=min(length, REFRESH_INTERVAL))
                    self._attempts.keep_newest(0)
                self._queued = True
                visit_at = clock() + VISIT_INTERVAL
            await asyncio.sleep(VISIT)

    async def _await_refresh(self, interval: float) -> bool:
        """Return when it is time for another attempt, and report whether a failure brought that forward."""
        started, early = self._started, False
        due = started + earlier(interval)  # spreads the waiters that started together
        while self._attempts.running and (left := due - clock()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await self._doubt.wait()
                self._doubt.clear()
                due, early = min(due, started + self._spacing), True
        unanswered = early and self._attempts.running
        self._spacing = min(self._spacing * 2, MAX_SPACING) if unanswered else MIN_SPACING
        return early

    def _start(self, use: Use) -> Attempt:
        def finished(_: Attempt) -> None:
            self._descriptors.blocking -= 1

        sent = Sent(self._endpoint, self._transport.engine.loop.time())
        attempt = self._attempts.start(sent, self._attempt, use)
        self._started, self._count = clock(), self._count + 1
        self._descriptors.blocking += 1
        attempt.add_done_callback(finished)
        self._doubt.clear()
        return attempt

    async def _attempt(self, endpoint: int, use: Use) -> Response:
        block = max(0, int((self._deadline - clock()) * 1000))
        body = {**self._request, **self._terms, "block_time_ms": block}
        return await self._transport.attempt(endpoint, ACQUIRE, body, use, self._cluster)


class Poll(Waiting):
    """A short wait whose timeout leaves the entry in its queue. A timely response saves the refresh."""

    _terms: ClassVar[Json] = {}

    def _first_refresh(self) -> float:
        return (max(0, self._deadline - clock()) + self._transport.pacing.patience) / EARLIEST
