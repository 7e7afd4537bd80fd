"""Limits the requests in flight."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ._engine import Engine
from ._lifetime import clock
from ._responses import Response

# Seconds between two checks of whether a request has to give up its slot.
CHECK_INTERVAL = 0.1


class Slots:
    """Requests take turns if all slots are in use.

    A request without a response in its first turn continues in a second set of slots. The requests for an
    unavailable shard therefore cannot keep the others waiting.
    """

    def __init__(self, engine: Engine, count: int, first_turn: Callable[[], float]) -> None:
        self._engine, self._first_turn = engine, first_turn
        self._new, self._stalled = asyncio.Semaphore(count), asyncio.Semaphore(count)

    def crowded(self) -> bool:
        """Report whether a request can have to wait for a turn."""
        return self._new.locked() or self._stalled.locked()

    async def run(self, send: Callable[[], Coroutine[Any, Any, Response]], turn: float) -> Response:
        """Return the response of `send`, which restarts if it has to wait for a turn of so many seconds."""
        sending = None
        try:
            async with self._new:
                sending = self._engine.spawn(send())
                await _take_turn(sending, self._new, lambda: min(self._first_turn(), turn))
            while not sending.done():
                if restart := self._stalled.locked():
                    sending.cancel()
                async with self._stalled:
                    if restart:
                        sending = self._engine.spawn(send())
                    await _take_turn(sending, self._stalled, lambda: turn)
            return sending.result()
        finally:
            if sending is not None:
                sending.cancel()


async def _take_turn(
    sending: asyncio.Task[Response], slots: asyncio.Semaphore, length: Callable[[], float]
) -> None:
    started = clock()
    while not sending.done() and not (slots.locked() and clock() > started + length()):
        await asyncio.wait([sending], timeout=CHECK_INTERVAL)
