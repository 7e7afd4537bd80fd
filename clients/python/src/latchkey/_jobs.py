"""Counts the jobs that a block gives to pools. Cancelling a task does not stop the job that it awaits.

The client wraps two methods of the block's event loop. `run_in_executor`, which `asyncio.to_thread` calls,
can refuse a job. It hides the pool's future, but passes it to `asyncio.wrap_future`, as does a program that
submits a job itself. That function calls `create_future`, whose wrapper reads its caller's argument.
"""

import asyncio
import contextlib
import contextvars
import inspect
import threading
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from types import FrameType
from typing import Any

from ._caller import Caller
from ._claim import Claim
from ._endpoint import Endpoint
from ._errors import LockLost

# The event loop's methods that resolve names in a pool. A lookup is no work under a lock, and can hang.
LOOKUPS = ("getaddrinfo", "getnameinfo")

# The blocks that the current code runs in. The tasks that a block starts inherit them.
_blocks = contextvars.ContextVar[tuple["Jobs", ...]]("latchkey.jobs", default=())
_local = threading.local()  # the `job` that a thread runs, and its `submission` in progress


class Jobs:
    """The unfinished jobs of one block. Any thread may use it, and none takes a lock."""

    claim: Claim
    endpoints: Collection[Endpoint]

    def __init__(self) -> None:
        self.complete = True  # whether the client has seen every job
        self.owns_context = True  # false in a generator, which shares the context of its consumer
        self.ended = self.failed = False
        self._futures: dict[Future[Any], _ThreadJob | None] = {}
        self._caller: Caller | None = None  # the task in whose context the jobs are counted
        self._on_idle: Callable[[], object] | None = None

    @property
    def pending(self) -> bool:
        return any(
            not future.done() and not (job and self in job.waits_for)
            for future, job in self._futures.copy().items()
        )

    def begin(self, claim: Claim, endpoints: Collection[Endpoint]) -> None:
        """Count the jobs of the current context, if it belongs to an event loop."""
        self.claim, self.endpoints = claim, endpoints
        if loop := _running_loop():
            self.complete = _instrument(loop)
            self._attach()

    @contextlib.contextmanager
    def suspended(self) -> Iterator[None]:
        """Ignore the consumer's jobs while a generator waits at a `yield`. Any task may resume it."""
        self._detach()
        try:
            yield
        finally:
            if self._caller and _running_loop():
                self._attach()

    def end(self, failed: bool) -> None:
        """Stop counting. After a failure, the tasks that the block has left behind get no further job."""
        self.ended = True
        if self._caller and _running_loop() and self._caller.is_same(Caller.of_task()):
            self._detach()
            self.failed = failed and self.owns_context

    def add(self, future: Future[Any], job: "_ThreadJob | None" = None) -> None:
        self._futures[future] = job
        future.add_done_callback(self._remove)

    def then(self, function: Callable[[], object]) -> None:
        """Call an idempotent function when the jobs have finished. The block must have ended."""
        self._on_idle = function
        self.notify()

    def notify(self) -> None:
        if (function := self._on_idle) and not self.pending:
            function()

    def _remove(self, future: Future[Any]) -> None:
        self._futures.pop(future, None)
        self.notify()

    def _attach(self) -> None:
        self._caller = Caller.of_task()
        _blocks.set((*_open_blocks(), self))

    def _detach(self) -> None:
        if self in _blocks.get():
            _blocks.set(tuple(jobs for jobs in _blocks.get() if jobs is not self))


class _ThreadJob:
    """A job's function, which tells the thread that runs it about its blocks."""

    def __init__(self, function: Callable[..., Any], blocks: Collection[Jobs]) -> None:
        self._function, self.blocks = function, blocks
        self.waits_for: set[Jobs] = set()  # the blocks whose release it needs

    def __call__(self, *args: Any) -> Any:
        _local.job = self
        try:
            return self._function(*args)
        finally:
            _local.job = None


def note_wait(needs_release: Callable[[Claim], bool], endpoints: Collection[Endpoint]) -> None:
    """Stop counting the current thread's job for the blocks that it waits for. That would be a deadlock."""
    if job := getattr(_local, "job", None):
        for jobs in job.blocks:
            if needs_release(jobs.claim) and not set(endpoints).isdisjoint(jobs.endpoints):
                job.waits_for.add(jobs)
                jobs.notify()


def _open_blocks() -> list[Jobs]:
    return [jobs for jobs in _blocks.get() if not jobs.ended]


def _running_loop() -> asyncio.AbstractEventLoop | None:
    with contextlib.suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


def _instrument(loop: asyncio.AbstractEventLoop) -> bool:
    """Wrap the loop's methods once, and report whether it allows that."""
    try:
        for name, wrapper in ("create_future", _CreateFuture), ("run_in_executor", _RunInExecutor):
            if not isinstance(method := getattr(loop, name), wrapper):
                setattr(loop, name, wrapper(method))
    except AttributeError:
        return False
    return True


class _RunInExecutor:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __call__(self, executor: object, func: Callable[..., Any], *args: Any) -> Any:
        if not _blocks.get():
            return self._method(executor, func, *args)
        if _caller_among(LOOKUPS):
            return contextvars.Context().run(self._method, executor, func, *args)
        if failed := next((jobs for jobs in _blocks.get() if jobs.failed), None):
            label = failed.claim.label
            raise LockLost(
                f"this task cannot start a job: it was started under {label}, whose block has failed; "
                "to make a task independent of a block, pass context=contextvars.Context() to create_task"
            )
        blocks = _open_blocks()
        # Any other pool may have to pickle the function.
        job = _ThreadJob(func, blocks) if executor is None or type(executor) is ThreadPoolExecutor else None
        _local.submission = submission = _Submission(job)
        try:
            result = self._method(executor, job or func, *args)
        finally:
            _local.submission = None
        for jobs in blocks:
            jobs.complete &= submission.seen
        return result


@dataclass
class _Submission:
    """A call of `run_in_executor`."""

    job: _ThreadJob | None
    seen: bool = False  # whether its pool's future was recorded


class _CreateFuture:
    def __init__(self, method: Callable[[], Any]) -> None:
        self._method = method

    def __call__(self) -> Any:
        caller = _blocks.get() and _caller_among(("wrap_future",))
        if caller and isinstance(future := caller.f_locals.get("future"), Future):
            submission = getattr(_local, "submission", None) or _Submission(None)
            submission.seen = True
            for jobs in _open_blocks():
                jobs.add(future, submission.job)
        return self._method()


def _caller_among(names: tuple[str, ...]) -> FrameType | None:
    """Return the frame that has called a wrapper, if its function has one of these names."""
    frame = inspect.currentframe()
    for _ in range(2):
        frame = frame and frame.f_back
    return frame if frame and frame.f_code.co_name in names else None
