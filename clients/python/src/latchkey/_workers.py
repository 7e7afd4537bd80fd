"""The threads that run the application's callbacks, which may block."""

import _queue
import asyncio
import functools
import math
import weakref
from collections.abc import Callable
from typing import TypeVar

from ._engine import Engine
from ._flag import Result
from ._native import start_thread

# Seconds between two attempts to start a thread in a process that is at its limit.
START_INTERVAL = 0.1
# The longest time for which calls that hang prevent another, in seconds.
MAX_HANG = 30.0
# The concurrent calls of an Offload, not counting those that have run for so many seconds.
MAX_OFFLOADED = 4
HANG_TIMEOUT = 1.0

T = TypeVar("T")
Job = Callable[[], None]
# In the queue, a weak reference ends one thread.
Stop = weakref.ref["Workers"]


def hang_timeout(least: float, hanging: int) -> float:
    """Return the seconds after which a call counts as hung. They grow, because each keeps a thread."""
    return min(least * max(1, hanging / 4), MAX_HANG)


class Workers:
    """Starts jobs in order on up to `limit` OS threads. Only the background thread uses it.

    One thread stays until the client is closed or collected. It is then still there at the process's thread
    limit, and gevent does not create a hub for each job.
    """

    def __init__(self, engine: Engine, limit: float) -> None:
        self._engine, self._limit = engine, limit
        # gevent and eventlet patch the queue module, but not its C implementation.
        self._jobs: _queue.SimpleQueue[Job | Stop] = _queue.SimpleQueue()
        self._threads = 0
        self._closed = False
        self._retry: asyncio.TimerHandle | None = None
        self.pending = 0  # the jobs that are queued or running
        self.idle = asyncio.Event()
        self.idle.set()

    def submit(self, job: Job) -> None:
        """Queue a job, which must not raise."""

        def run() -> None:
            job()
            self._engine.submit(self._finished)

        self.pending += 1
        self.idle.clear()
        self._jobs.put(run)
        self._resize()

    def close(self) -> None:
        """From now on, end the threads whenever no job is pending."""
        self._closed = True
        self._resize()

    def _finished(self) -> None:
        self.pending -= 1
        if not self.pending:
            self.idle.set()
            self._resize()

    def _resize(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
        while not self.pending and self._threads > (0 if self._closed else 1):
            self._jobs.put(weakref.ref(self))
            self._threads -= 1
        try:
            while self._threads < min(self.pending, self._limit):
                start_thread(functools.partial(_work, self._jobs, weakref.ref(self, self._jobs.put)))
                self._threads += 1
        except RuntimeError:
            self._retry = self._engine.loop.call_later(START_INTERVAL, self._resize)


class Offload:
    """Runs a few blocking calls at a time. One that hangs gives up its place."""

    def __init__(self, engine: Engine) -> None:
        self._engine, self._workers = engine, Workers(engine, math.inf)
        self._places = asyncio.Semaphore(MAX_OFFLOADED)

    async def run(self, function: Callable[[], T]) -> T:
        result = Result[T]()

        def job() -> None:
            try:
                result.succeed(function())
            except BaseException as error:
                result.fail(error if isinstance(error, Exception) else OSError(repr(error)))

        await self._places.acquire()
        self._workers.submit(job)
        turn = asyncio.wait_for(result.wait_async(), hang_timeout(HANG_TIMEOUT, self._workers.pending))
        self._engine.spawn(turn).add_done_callback(lambda _: self._places.release())
        return await result.get_async()

    def close(self) -> None:
        self._workers.close()


def _work(jobs: "_queue.SimpleQueue[Job | Stop]", _owner: Stop) -> None:
    """`_owner` queues itself on collection. A finalizer in Python could swallow a KeyboardInterrupt."""
    while not isinstance(job := jobs.get(), weakref.ref):
        job()
        del job  # it refers to the owner
