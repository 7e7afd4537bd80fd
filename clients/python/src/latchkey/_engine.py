"""The background thread that sends the requests and renewals of all clients in a process.

It is an OS thread with an event loop of its own. It uses no executor, takes no lock that the application
can hold, and runs no callback or log handler of the application.
"""

import asyncio
import collections
import contextlib
import contextvars
import logging
import math
import os
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, TypeVar

from ._descriptors import Descriptors
from ._errors import Error
from ._flag import Result
from ._native import original, start_thread
from ._timers import Alarm, Timers

T = TypeVar("T")

MAX_PENDING_WARNINGS = 100
# Seconds for which an exiting process waits for a log handler on another thread.
LOG_TIMEOUT = 1.0

log = logging.getLogger("latchkey")


class Engine:
    """The background thread of one process. It runs until the process ends."""

    def __init__(self) -> None:
        self.loop = asyncio.SelectorEventLoop(original("selectors", "DefaultSelector")())
        self.loop.set_debug(False)
        self.loop.set_exception_handler(self._report)
        self.timers = Timers(self.loop)
        self.descriptors = Descriptors()
        self.thread_id: int | None = None
        self._pid = os.getpid()
        self._claim = original("_thread", "allocate_lock")()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._warnings: collections.deque[str] = collections.deque(maxlen=MAX_PENDING_WARNINGS)
        self._logging = original("_thread", "allocate_lock")()  # held while a thread logs _warnings

    @property
    def inherited(self) -> bool:
        """Whether it belongs to the process that this one was forked from."""
        return self._pid != os.getpid()

    @property
    def is_current_thread(self) -> bool:
        """Whether this is the background thread, where the garbage collector can run application code."""
        return bool(self.thread_id == original("_thread", "get_ident")())

    @property
    def can_be_awaited(self) -> bool:
        """Whether the thread runs while the caller waits. It stops when the interpreter finalizes."""
        return not (self.inherited or self.is_current_thread or sys.is_finalizing())

    def start(self) -> None:
        """Start the thread. It is idempotent, so an interrupted call does no harm."""
        if self.thread_id is None:
            start_thread(self._main)

    def submit(self, function: Callable[[], object]) -> None:
        """Run a function on the background thread. Any thread may call it."""
        if not self.inherited:
            self.loop.call_soon_threadsafe(function, context=contextvars.Context())

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task whose result may be ignored. Only the background thread may call it."""
        task = self.loop.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    def run(self, function: Callable[[], Coroutine[Any, Any, T]]) -> Result[T]:
        """Run a coroutine function on the background thread to its end. Any thread may call it."""
        result = Result[T]()
        self.submit(lambda: self.spawn(result.capture(function)))
        return result

    @contextlib.contextmanager
    def spawning(self, coroutines: Iterable[Coroutine[Any, Any, T]]) -> Iterator[list[asyncio.Task[T]]]:
        """Like spawn, for tasks that are cancelled at the end of the context."""
        tasks = [self.spawn(coroutine) for coroutine in coroutines]
        try:
            yield tasks
        finally:
            for task in tasks:
                task.cancel()

    def warn(self, text: str) -> None:
        """Log from another thread, because a handler can block."""
        self._warnings.append(text)
        if self._logging.acquire(False):
            try:
                start_thread(self._log_warnings)
            except RuntimeError:
                self._logging.release()

    def flush_warnings(self) -> None:
        """Log the pending warnings on the caller's thread, because the process is about to end."""
        if self._logging.acquire(True, LOG_TIMEOUT):
            self._log_warnings()

    def _log_warnings(self) -> None:
        while True:
            while self._warnings:
                with contextlib.suppress(Exception):  # from the application's filter or handler
                    log.warning("%s", self._warnings.popleft())
            self._logging.release()
            if not self._warnings or not self._logging.acquire(False):
                return

    def _main(self) -> None:
        if self._claim.acquire(False):
            self.thread_id = original("_thread", "get_ident")()
            self.loop.run_forever()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()

    def _report(self, _loop: object, context: dict[str, Any]) -> None:
        if not self.inherited and not sys.is_finalizing():
            self.warn(f"error on the background thread: {context['message']}: {context.get('exception')!r}")


class Deferred:
    """A task that starts after a delay. It costs little if it is cancelled before that."""

    def __init__(
        self, engine: Engine, delay: float, function: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        self._engine, self._function = engine, function
        self._task: asyncio.Task[None] | None = None
        self._alarm: Alarm | None = Alarm(engine.timers, self.start)
        self._alarm.set(engine.loop.time() + delay)

    def start(self) -> None:
        """Start the task now, unless it has started or is cancelled."""
        if self._stop_alarm():
            self._task = self._engine.spawn(self._function())

    def cancel(self) -> None:
        self._stop_alarm()
        if self._task is not None:
            self._task.cancel()

    def _stop_alarm(self) -> bool:
        alarm, self._alarm = self._alarm, None
        if alarm is not None:
            alarm.set(math.inf)
        return alarm is not None


_engines: dict[int, Engine] = {}  # by process ID, because a fork() from C runs no hook
# A child keeps its ancestors' engines. Finalizing one would unregister the parent's sockets from epoll.
_inherited: list[Engine] = []


def current_engine() -> Engine:
    """Return the running engine of this process."""
    pid = os.getpid()
    try:
        if pid not in _engines:
            created = Engine()
            if _engines.setdefault(pid, created) is not created:
                created.loop.close()
                created.descriptors.disown()
        _engines[pid].start()
    except (OSError, RuntimeError) as error:
        raise Error(f"cannot start the client's background thread: {error}") from error
    return _engines[pid]


def _disown() -> None:
    for engine in _engines.values():
        engine.descriptors.disown()
    _inherited.extend(_engines.values())
    _engines.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown)
