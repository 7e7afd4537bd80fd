"""The concurrent attempts of one request."""

import asyncio
import math
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple, Self

from ._connections import Use
from ._engine import Engine
from ._errors import PermissionDenied
from ._responses import Response
from ._timers import Alarm

# The longest Retry-After that is honored, in seconds.
MAX_RETRY_AFTER = 30
# The attempts that one request has in flight.
MAX_ATTEMPTS = 4

# An attempt returns its error instead of raising it, so that asyncio does not log an ignored one.
Attempt = asyncio.Task[Response | Exception]
# Sends one attempt of a request to an endpoint.
Send = Callable[[int, Use], Coroutine[Any, Any, Response]]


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


class Sent(NamedTuple):
    endpoint: int
    at: float  # by the loop's clock
    patience: float = 0.0  # the client's at that time


class Attempts:
    """Leaving the context cancels the attempts in flight."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.running: dict[Attempt, Sent] = {}  # oldest first
        self.wake = asyncio.Event()
        self._alarm = Alarm(engine.timers, self.wake.set)
        self.failed: list[tuple[Sent, Transient]] = []  # during the last call of result

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.keep_newest(0)

    def keep_newest(self, count: int) -> None:
        for task in list(reversed(self.running))[count:]:
            self._drop(task)

    def start(self, sent: Sent, send: Send, use: Use) -> Attempt:
        if len(self.running) >= MAX_ATTEMPTS:
            self._drop(list(self.running)[1])  # a slow server responds to the oldest first
        task = self._engine.loop.create_task(self._run(send, sent.endpoint, use))
        self.running[task] = sent
        return task

    async def result(self, until: float) -> tuple[Sent, Response] | None:
        """Return a definite response, or None after a failure, after `wake`, or at a time of the loop."""
        self._alarm.set(until)
        try:
            await self.wake.wait()
        finally:
            self._alarm.set(math.inf)
        self.wake.clear()
        self.failed = []
        for task in [task for task in self.running if task.done()]:
            sent, outcome = self.running.pop(task), task.result()
            if isinstance(outcome, Response):
                return sent, outcome
            if not isinstance(outcome, Transient):
                raise outcome
            self.failed.append((sent, outcome))
        return None

    def _drop(self, task: Attempt) -> None:
        if task.cancel():
            del self.running[task]

    async def _run(self, send: Send, endpoint: int, use: Use) -> Response | Exception:
        outcome: Response | Exception
        try:
            outcome = await send(endpoint, use)
        except Exception as error:
            outcome = error
        self.wake.set()  # a done callback would take another iteration of the loop
        return outcome
