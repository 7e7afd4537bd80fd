"""Finds the renewals that can succeed among many that cannot.

The client does not know which shards a lock depends on, so only an attempt can tell. A turn in a slot is too
long for that, and it takes several connections. A probe is one short attempt on one connection.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ._attempts import Transient
from ._engine import Engine
from ._lifetime import clock
from ._responses import Response

# The probes in flight, if the descriptor limit allows so many.
MAX_PROBES = 128
# A probe may take so many seconds and round trips while another probe is waiting.
PROBE_TURN = 0.1
PROBE_ROUND_TRIPS = 3
# The share of the TTL after which a renewal is overdue.
OVERDUE = 1 / 16
# It equals the rate of renewals, so an outage does not multiply the requests.
PROBES_PER_TTL = 4


class Probes:
    """Overdue renewals take turns in order of arrival. Only the background thread uses it."""

    def __init__(self, engine: Engine, crowded: Callable[[], bool]) -> None:
        self._engine, self._crowded = engine, crowded
        self._slots = asyncio.Semaphore(min(MAX_PROBES, engine.descriptors.for_probes()))
        self._round_trip = 0.0

    def observe(self, round_trip: float) -> None:
        """Record the latency of a response. A single slow one must not lengthen all turns."""
        self._round_trip = min(round_trip, 2 * self._round_trip or round_trip)

    async def run(
        self,
        renewal: Coroutine[Any, Any, Response],
        probe: Callable[[int], Coroutine[Any, Any, Response]],
        ttl: float,
    ) -> Response:
        """Return the first response to the renewal or a probe. `probe` gets the count of earlier probes."""
        with self._engine.spawning([renewal]) as (renewing,):
            while not renewing.done():
                await asyncio.wait([renewing], timeout=ttl * OVERDUE)
                if not renewing.done() and self._crowded():
                    with self._engine.spawning([self._repeat(probe, ttl / PROBES_PER_TTL)]) as (probing,):
                        await asyncio.wait([renewing, probing], return_when=asyncio.FIRST_COMPLETED)
                        if probing.done():
                            return probing.result()
            return renewing.result()

    async def _repeat(
        self, probe: Callable[[int], Coroutine[Any, Any, Response]], interval: float
    ) -> Response:
        count = 0
        while True:
            next_at = clock() + interval
            async with self._slots:
                with self._engine.spawning([probe(count)]) as (attempt,):
                    await self._take_turn(attempt, clock() + interval)
                    if attempt.done() and not isinstance(attempt.exception(), Transient):
                        return attempt.result()
            count += 1
            await asyncio.sleep(next_at - clock())

    async def _take_turn(self, attempt: asyncio.Task[Response], deadline: float) -> None:
        while True:
            turn = PROBE_TURN + PROBE_ROUND_TRIPS * self._round_trip
            await asyncio.wait([attempt], timeout=min(turn, deadline - clock()))
            if attempt.done() or self._slots.locked() or clock() >= deadline:
                return
