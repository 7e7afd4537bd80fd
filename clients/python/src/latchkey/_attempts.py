"""The concurrent attempts of one request."""

import asyncio
import random
from collections.abc import Coroutine
from typing import Any, Self

from ._engine import Engine
from ._responses import Response

# Seconds between a failed attempt and the next: at first, and by default at most.
RETRY_PAUSE = 0.02
MAX_RETRY_PAUSE = 0.25
# The attempts that one request has in flight.
MAX_ATTEMPTS = 4

Attempt = asyncio.Task[Response]


class Transient(Exception):
    """An attempt failed, and another may succeed."""


class Attempts:
    """Leaving the context cancels the attempts in flight."""

    def __init__(self, engine: Engine, max_pause: float = MAX_RETRY_PAUSE) -> None:
        self._engine = engine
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
        timer = self._engine.loop.call_later(timeout, self.wake.set)
        try:
            await self.wake.wait()
        finally:
            timer.cancel()
        self.wake.clear()
        self.failed = set()
        for task in [task for task in self.running if task.done()]:
            endpoint = self.running.pop(task)
            try:
                return endpoint, task.result()
            except Transient:
                self.failed.add(endpoint)
        if self.failed:
            await asyncio.sleep(self._pause * random.uniform(0.5, 1))
            self._pause = min(self._pause * 2, self._max_pause)
        return None

    def _drop(self, task: Attempt) -> None:
        if task.cancel():
            del self.running[task]

    def _done(self, task: Attempt) -> None:
        if not task.cancelled():
            self.wake.set()
