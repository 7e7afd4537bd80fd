"""Timers that are cheap to stop, because a prompt response stops almost all of them.

Only the background thread may set or stop one.
"""

import asyncio
import math
from collections.abc import Callable


class Timers:
    """Keeps one timer of the loop for all new alarms. An alarm gets its own only if it outlasts that."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        # Invariant: none of these alarms is due before _promote_at.
        self.new: dict[Alarm, float] = {}
        self._promote_at = math.inf
        self._timer: asyncio.TimerHandle | None = None

    def add(self, alarm: "Alarm", at: float) -> None:
        self.new[alarm] = at
        if at < self._promote_at:
            if self._timer is not None:
                self._timer.cancel()
            self._promote_at, self._timer = at, self.loop.call_at(at, self._promote)

    def _promote(self) -> None:
        alarms, self.new, self._promote_at, self._timer = self.new, {}, math.inf, None
        for alarm, at in alarms.items():
            alarm.timer = self.loop.call_at(at, alarm.ring)


class Alarm:
    """A timer that can be moved. Setting it to infinity stops it. Times are by the loop's clock."""

    def __init__(self, timers: Timers, ring: Callable[[], object]) -> None:
        self._timers, self.ring = timers, ring
        self.timer: asyncio.TimerHandle | None = None

    def set(self, at: float) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        if at < math.inf:
            self._timers.add(self, at)
        else:
            self._timers.new.pop(self, None)


class Timeout:
    """Like asyncio.timeout, as a synchronous context manager."""

    def __init__(self, timers: Timers, seconds: float) -> None:
        task = asyncio.current_task(timers.loop)
        assert task is not None
        self._timers, self._seconds, self._task = timers, seconds, task
        self._cancelling = task.cancelling()
        self._error: Exception | None = None  # the cause of its cancellation

    def __enter__(self) -> None:
        self._alarm = Alarm(self._timers, self._expire)
        self._alarm.set(self._timers.loop.time() + self._seconds)

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._alarm.set(math.inf)
        del self._alarm  # a reference cycle
        cause, self._error = self._error, None
        if cause and self._task.uncancel() <= self._cancelling and isinstance(error, asyncio.CancelledError):
            raise cause from cause.__cause__

    def interrupt(self, error: Exception) -> None:
        """End the context with an error. Another task may call it while the context is open."""
        if self._error is None:
            self._error = error
            self._task.cancel()

    def _expire(self) -> None:
        self.interrupt(TimeoutError())
