"""The concurrent attempts of one request."""

import asyncio
import random
from collections.abc import Coroutine
from typing import Any, Self

from ._engine import Engine
from ._errors import PermissionDenied
from ._responses import Response

# Seconds between a failed attempt and the next: at first, and by default at most.
RETRY_PAUSE = 0.02
MAX_RETRY_PAUSE = 0.25
# The same after a refusal. With jitter, it stays below the 5 s for which a server keeps a waiter's position.
BACKOFF = 0.1
MAX_BACKOFF = 2.0
# The longest Retry-After that is honored, in seconds.
MAX_RETRY_AFTER = 30
# The attempts that one request has in flight.
MAX_ATTEMPTS = 4

Attempt = asyncio.Task[Response]


class Transient(Exception):
    """An attempt failed, and another may succeed."""

    code: str | None = None  # the server's error_code


class StaleLogin(Transient):
    """The server rejected the result of the credentials callback, whose next result may differ."""

    def __init__(self, denial: PermissionDenied) -> None:
        super().__init__(str(denial))
        self.denial = denial


class Refused(Transient):
    """The server is overloaded, or a quota's write rate is exceeded."""

    def __init__(self, text: str, retry_after: bytes) -> None:
        super().__init__(text)
        self.retry_after = min(float(retry_after), MAX_RETRY_AFTER) if retry_after.isdigit() else 0.0


class Attempts:
    """Leaving the context cancels the attempts in flight. A renewal treats a refusal as any failure."""

    def __init__(self, engine: Engine, max_pause: float = MAX_RETRY_PAUSE, renewal: bool = False) -> None:
        self._engine, self._renewal = engine, renewal
        self._backoff = BACKOFF
        self._retry_after: float | None = None  # set by a refusal during the last call of result
        self._pause, self._max_pause = RETRY_PAUSE, max_pause
        self.running: dict[Attempt, int] = {}  # with their endpoints, oldest first
        self.wake = asyncio.Event()
        self.failed: set[int] = set()  # the endpoints that failed during the last call of result

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.keep_newest(0)

    def keep_newest(self, count: int) -> None:
        for task in list(reversed(self.running))[count:]:
            self._drop(task)

    def start(self, endpoint: int, attempt: Coroutine[Any, Any, Response]) -> Attempt:
        if len(self.running) >= MAX_ATTEMPTS:
            self._drop(list(self.running)[1])  # a slow server responds to the oldest first
        task = self._engine.spawn(attempt)
        task.add_done_callback(self._done)
        self.running[task] = endpoint
        return task

    async def result(self, timeout: float) -> tuple[int, Response] | None:
        """Return an endpoint and its definite response, or None after a failure, wake or the timeout."""
        self.failed, self._retry_after = set(), None
        if won := await self._collect(timeout):
            return won
        if self._retry_after is not None and not self._renewal:
            return await self._back_off(self._retry_after)
        if self.failed:
            await asyncio.sleep(self._pause * random.uniform(0.5, 1))
            self._pause = min(self._pause * 2, self._max_pause)
        return None

    async def _back_off(self, retry_after: float) -> tuple[int, Response] | None:
        """Pause after a refusal, unless another attempt gets a definite response."""
        now = self._engine.loop.time
        end = now() + max(self._backoff, retry_after) * random.uniform(1, 1.5)
        self._backoff = min(self._backoff * 2, MAX_BACKOFF)
        while now() < end:
            if won := await self._collect(end - now()):
                return won
        return None

    async def _collect(self, timeout: float) -> tuple[int, Response] | None:
        timer = self._engine.loop.call_later(timeout, self.wake.set)
        try:
            await self.wake.wait()
        finally:
            timer.cancel()
        self.wake.clear()
        for task in [task for task in self.running if task.done()]:
            endpoint = self.running.pop(task)
            try:
                return endpoint, task.result()
            except Transient as error:
                self.failed.add(endpoint)
                if isinstance(error, Refused):
                    self._retry_after = error.retry_after
        return None

    def _drop(self, task: Attempt) -> None:
        if task.cancel():
            del self.running[task]

    def _done(self, task: Attempt) -> None:
        if not task.cancelled():
            self.wake.set()
