"""Finds the running jobs of thread pools. Cancelling a task does not stop the job that it awaits."""

import contextvars
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from types import FrameType


@dataclass(frozen=True)
class Job:
    future: Future[object]
    # The context of the code that has started it with `asyncio.to_thread`, or None.
    context: contextvars.Context | None


def running_jobs() -> list[Job]:
    """Return the jobs that other threads of any ThreadPoolExecutor are running."""
    stacks = sys._current_frames()
    stacks.pop(threading.get_ident(), None)
    # A thread stays in a job's frame for a moment after it has reported the result.
    return [job for frame in stacks.values() for job in _jobs_of(frame) if not job.future.done()]


def _jobs_of(frame: FrameType | None) -> Iterator[Job]:
    while frame is not None:
        if (frame.f_globals.get("__name__"), frame.f_code.co_name) == ("concurrent.futures.thread", "run"):
            item = frame.f_locals.get("self")
            if isinstance(future := getattr(item, "future", None), Future):
                yield Job(future, _context_of(item))
        frame = frame.f_back


def _context_of(item: object) -> contextvars.Context | None:
    """`to_thread` submits a partial of `Context.run`. From Python 3.14, the pool stores it in a tuple."""
    function = getattr(item, "fn", None) or getattr(item, "task", [None])[0]
    context = getattr(getattr(function, "func", None), "__self__", None)
    return context if isinstance(context, contextvars.Context) else None
