"""Sends the renewals that are due together in one request. Only the background thread uses it.

A batch is retried and fails over like a single renewal. If only some of its renewals fail, those form the
next batch, so that an unavailable shard does not keep delaying the others.
"""

import asyncio
import math
import random
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, NamedTuple

from ._attempts import Transient
from ._calls import Calls, Rank
from ._connections import Use
from ._engine import Engine
from ._lifetime import clock
from ._pacing import Backoff, Lease
from ._responses import RENEWALS, Json, Response, batch_results, renewal_path

MAX_BATCH = 256
MAX_BATCH_BYTES = 500 << 10
# Seconds for which a renewal waits for others. Timers that are set for the same time differ by less.
GATHER = 0.002
# The distance between two ticks, as a share of the interval between renewals.
TICK = 0.075

# Sends one attempt: the endpoint, path, body, use and cluster.
Attempt = Callable[[int, str, Json, Use, str | None], Coroutine[Any, Any, Response]]


class Renewal(NamedTuple):
    body: Json
    ttl: float
    until: float  # the end of the lease, by clock()
    result: asyncio.Future[Response | None]  # None if it has to be sent alone

    @property
    def lease(self) -> Lease:
        return Lease(self.ttl, self.until - clock())


class Renewals:
    """`on_failure` gets each failed attempt, and `on_overdue` the limit and start of a slow request."""

    def __init__(
        self,
        engine: Engine,
        calls: Calls,
        attempt: Attempt,
        on_failure: Callable[[Transient], None],
        on_overdue: Callable[[float, float], None],
    ) -> None:
        self._engine, self._calls, self._attempt = engine, calls, attempt
        self._on_failure, self._on_overdue = on_failure, on_overdue
        self._due: dict[tuple[Rank, str | None, float], list[Renewal]] = {}
        self._phase = random.SystemRandom().uniform(0, 60)  # the clients of a fleet tick at different times

    def schedule(self, latest: float, interval: float, jitter: float) -> float:
        """Return a tick up to 15% of the interval before a time by clock(). `jitter` is from 0 to 1."""
        tick = interval * TICK
        return math.floor((latest - self._phase) / tick - jitter) * tick + self._phase

    async def renew(self, body: Json, lease: Lease, rank: Rank, cluster: str | None) -> Response:
        """Return the first definite response. A cancelled renewal is in no further attempt."""
        loop = self._engine.loop
        renewal = Renewal(body, lease.ttl, clock() + lease.remaining, loop.create_future())
        if not self._due:
            loop.call_later(GATHER, self._flush)
        self._due.setdefault((rank, cluster, lease.ttl), []).append(renewal)
        if response := await renewal.result:
            return response

        def send(endpoint: int, use: Use) -> Coroutine[Any, Any, Response]:
            return self._attempt(endpoint, renewal_path(body), body, use, cluster)

        return await self._run(send, rank, renewal.lease)

    def _flush(self) -> None:
        due, self._due = self._due, {}
        for (rank, cluster, _), renewals in due.items():
            for batch in _batches(_pending(renewals)):
                self._engine.spawn(self._renew_batch(batch, rank, cluster))

    async def _renew_batch(self, batch: list[Renewal], rank: Rank, cluster: str | None) -> None:
        task, backoff = asyncio.current_task(), Backoff()
        assert task is not None

        async def send(endpoint: int, use: Use) -> Response:
            if not (pending := _pending(batch)):
                task.cancel()
                raise asyncio.CancelledError
            body = {"renewals": [renewal.body for renewal in pending]}
            response = await self._attempt(endpoint, RENEWALS, body, use, cluster)
            for renewal, result in zip(pending, batch_results(body, response), strict=True):
                if result and not renewal.result.done():
                    renewal.result.set_result(result)
            return response

        try:
            while len(pending := _pending(batch)) > 1:
                first = min(pending, key=lambda renewal: renewal.until)
                if (await self._run(send, rank, first.lease)).status != 200:
                    return
                if failed := len(_pending(batch)):
                    error = Transient(f"{failed} of {len(pending)} renewals in a request have failed")
                    self._on_failure(error)
                    await asyncio.sleep(min(backoff.after(error)[0], first.lease.pace(0)))
        finally:
            for renewal in _pending(batch):  # it is the last, or has to get an error of its own
                renewal.result.set_result(None)

    async def _run(
        self, attempt: Callable[[int, Use], Coroutine[Any, Any, Response]], rank: Rank, lease: Lease
    ) -> Response:
        async def send(endpoint: int, use: Use) -> Response:
            try:
                return await attempt(endpoint, use | Use.DRAIN)
            except Transient as error:
                self._on_failure(error)
                raise

        limit = lease.ttl / 4  # the attempts at a frozen node never fail
        overdue = self._engine.loop.call_later(limit, self._on_overdue, limit, clock())
        try:
            return await self._calls.run(send, rank, lease)
        finally:
            overdue.cancel()


def _pending(renewals: list[Renewal]) -> list[Renewal]:
    return [renewal for renewal in renewals if not renewal.result.done()]


def _batches(renewals: list[Renewal]) -> Iterator[list[Renewal]]:
    batch: list[Renewal] = []
    total = 0
    for renewal in renewals:
        # JSON takes up to twelve bytes for a character.
        size = 100 + 12 * (len(renewal.body.get("lock_key", "")) + len(renewal.body.get("client_id", "")))
        if batch and (len(batch) == MAX_BATCH or total + size > MAX_BATCH_BYTES):
            yield batch
            batch, total = [], 0
        batch.append(renewal)
        total += size
    if batch:
        yield batch
