"""Watches a reused session until a renewal or a grant shows that it is alive.

A call that opens a session finds an outage, a frozen node or wrong credentials by that request. A blocking
acquire cannot, because its silence may mean that the lock is busy. Nor may the client renew the session at
once, which could prolong a stray entry. So a call without a prompt grant reads the lock instead.
"""

import asyncio
import contextlib
import math

from ._calls import Rank
from ._connections import Use
from ._engine import Deferred
from ._errors import Error
from ._idle import IdleSession
from ._lifetime import SAFE_SHARE, clock
from ._pacing import MAX_PATIENCE, later
from ._responses import VALIDATE
from ._timers import Timeout
from ._transport import Transport

# The least seconds before the first read, and the seconds between later ones, which detect a frozen node.
READ_DELAY = 0.25
READ_INTERVAL = 4.0


class SessionEnded(Exception):
    """The call has to start again with a new session."""

    def __init__(self, may_exist: bool) -> None:
        super().__init__()
        self.may_exist = may_exist  # whether the cluster may still have the session


class ReuseCheck:
    """Interrupts its context with SessionEnded, or with the error that opening a session would raise."""

    def __init__(self, transport: Transport, idle: IdleSession, name: str) -> None:
        self._transport, self._idle, self._name = transport, idle, name
        self._scope = Timeout(transport.engine.timers, math.inf)
        self.passed = False

    def __enter__(self) -> None:
        delay = max(READ_DELAY, 3 * self._transport.pacing.latency)
        self._watching = Deferred(self._transport.engine, delay, self._watch)
        self._scope.__enter__()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._watching.cancel()
        self._scope.__exit__(kind, error, traceback)

    def succeed(self) -> None:
        self.passed = True
        self._watching.cancel()

    def fail(self, error: Exception) -> None:
        self._scope.interrupt(error)

    async def _watch(self) -> None:
        try:
            await self._read()
        except Exception as error:
            return self.fail(error)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._idle.renewed + self._idle.ttl * SAFE_SHARE - clock()):
                while True:
                    await asyncio.sleep(later(READ_INTERVAL))
                    with contextlib.suppress(Error):  # a queued waiter outlasts an outage
                        await self._read()
        self.fail(SessionEnded(may_exist=True))

    async def _read(self) -> None:
        # It names no cluster, so that the client follows a restored one.
        request = {"lock_key": self._name, "fencing_token": 2}  # the token 1 would list all holders
        began = clock()
        try:
            response = await self._transport.call(VALIDATE, request, Rank.INITIAL, how=Use.DRAIN)
        except asyncio.CancelledError:
            if self.passed:  # the acquire was as slow as this read, and the release will be too
                self._transport.pacing.observe(clock() - began, MAX_PATIENCE)
            raise
        if response.cluster not in (None, self._idle.session.cluster):
            self.fail(SessionEnded(may_exist=False))
