"""One-time notifications between the background thread and the application.

They take no lock. An application thread can be interrupted anywhere, and a lock that it kept would
stop all renewals.
"""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from ._lifetime import clock
from ._native import Sleeper, new_sleeper

T = TypeVar("T")

# The longest uninterrupted sleep, in seconds. A signal that arrives just before a sleep does not end it.
MAX_SLEEP = 1.0


class Flag:
    """An event that is set once. Threads, greenlets and the tasks of any event loop can wait for it."""

    def __init__(self) -> None:
        self.is_set = False
        self._listeners: set[Callable[[], object]] = set()

    def set(self) -> None:
        self.is_set = True
        while True:
            try:
                listener = self._listeners.pop()
            except KeyError:
                return
            with contextlib.suppress(Exception):  # its event loop is closed
                listener()

    def listen(self, listener: Callable[[], object]) -> None:
        """Have `set` call a listener, which must not block. Check `is_set` afterwards."""
        self._listeners.add(listener)

    def wait(self, timeout: float | None = None, sleeper: Sleeper | None = None) -> bool:
        deadline = math.inf if timeout is None else clock() + timeout
        sleeper = sleeper or new_sleeper()
        try:
            self.listen(sleeper.wake)
            while not self.is_set and (left := deadline - clock()) > 0:
                sleeper.sleep(min(left, MAX_SLEEP))
        finally:
            self._listeners.discard(sleeper.wake)
        return self.is_set

    async def wait_async(self) -> None:
        loop, event = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            loop.call_soon_threadsafe(event.set)

        try:
            self.listen(wake)
            if not self.is_set:
                await event.wait()
        finally:
            self._listeners.discard(wake)

    async def wait_async_for(self, timeout: float | None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self.wait_async()
        return self.is_set


class Result(Flag, Generic[T]):
    """A value or an exception from the background thread. The first one counts."""

    _value: T
    error: BaseException | None = None

    def succeed(self, value: T) -> None:
        if not self.is_set:
            self._value = value
            self.set()

    def fail(self, error: BaseException) -> None:
        if not self.is_set:
            self.error = error
            self.set()

    async def capture(self, function: Callable[[], Awaitable[T]]) -> None:
        """Set it to the outcome of a function."""
        try:
            self.succeed(await function())
        except Exception as error:
            self.fail(error)

    def get(self) -> T:
        if not self.is_set:
            self.wait()
        if self.error is not None:
            raise self.error
        return self._value

    async def get_async(self) -> T:
        await self.wait_async()
        return self.get()
