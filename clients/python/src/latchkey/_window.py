"""Limits the calls in flight."""

import asyncio
import heapq
import itertools
import math
from collections.abc import Callable
from dataclasses import dataclass

from ._pacing import Pacing
from ._timers import Alarm, Timers

# While an urgent call waits, a turn lasts so many seconds and round trips.
SHORT_TURN = 0.1
SHORT_TURN_ROUND_TRIPS = 3


@dataclass(eq=False)
class Slot:
    wake: Callable[[], None]  # called at the eviction
    urgent_at: float
    since: float = math.inf  # the start of the turn
    evicted: bool = False


class Window:
    """Admits `narrow` calls, lowest priority value first, or `wide` calls if most of those have stalled.

    Only an attempt can tell whether a call's shard is available, so a queued call evicts a stalled one.
    The oldest `narrow` calls stay, or a slow server could never respond.
    """

    def __init__(self, timers: Timers, pacing: Pacing, narrow: int, wide: int) -> None:
        self._loop, self._pacing, self._narrow, self._wide = timers.loop, pacing, narrow, wide
        self._active: list[Slot] = []  # oldest first
        self._queue: list[tuple[tuple[float, ...], int, Slot, asyncio.Future[None]]] = []  # a heap
        self._arrivals, self._cancelled = itertools.count(), 0
        self._alarm = Alarm(timers, self._admit)

    @property
    def congested(self) -> bool:
        return bool(self._queue) or len(self._active) >= self._narrow

    async def enter(self, slot: Slot, priority: tuple[float, ...]) -> None:
        """Wait for a turn. The caller must call `leave`, even if it is cancelled meanwhile."""
        if not self.congested:
            return self._begin(slot, self._loop.time())
        admitted = self._loop.create_future()
        heapq.heappush(self._queue, (priority, next(self._arrivals), slot, admitted))
        try:
            self._admit()
            await admitted
        finally:
            if admitted.cancelled():  # in a lasting overload, its entry may never reach the head
                self._cancelled += 1
                if self._cancelled > len(self._queue) / 2:
                    self._queue, self._cancelled = sorted(one for one in self._queue if not one[3].done()), 0

    def leave(self, slot: Slot) -> None:
        if slot in self._active:
            self._active.remove(slot)
            if self._queue:
                self._loop.call_soon(self._admit)  # after the caller has queued its next step

    def _begin(self, slot: Slot, now: float) -> None:
        slot.since = now
        self._active.append(slot)

    def _admit(self) -> None:
        now = self._loop.time()
        while self._queue:
            *_, slot, admitted = self._queue[0]
            if not admitted.done():
                if (at := self._make_room(slot, now)) > now:
                    return self._alarm.set(at)
                self._begin(slot, now)
                admitted.set_result(None)
            heapq.heappop(self._queue)
        self._alarm.set(math.inf)

    def _make_room(self, slot: Slot, now: float) -> float:
        """Return when there is room for a slot. If that is now, evict another if necessary."""
        active, pacing = self._active, self._pacing
        if len(active) < self._narrow:
            return now
        full = len(active) >= self._wide
        slow = min(active[self._narrow :], key=lambda one: one.since) if full else active[self._narrow // 2]
        short = SHORT_TURN + (SHORT_TURN_ROUND_TRIPS * pacing.latency if full else 0)
        at = min(slow.since + pacing.patience, max(slow.since + short, slot.urgent_at))
        if full and at <= now:
            active.remove(slow)
            slow.evicted = True
            slow.wake()
        return at
