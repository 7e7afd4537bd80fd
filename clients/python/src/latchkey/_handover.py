"""Follows a grant from the task or pool thread that acquires it to the code that receives it.

A program may drop its grant and keep working, so an unreferenced grant proves nothing. Its lock is released
only if every receiver has also failed or given up. asyncio has no public way to find the waiters of a future,
so this module reads their callbacks. Whatever it does not recognize counts as a healthy receiver.
"""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
import itertools
import sys
import weakref
from collections.abc import Callable, Iterator
from types import CellType, SimpleNamespace
from typing import Any

from ._flag import Flag

# The objects of a result that are searched for grants, and the futures that are followed for one grant.
MAX_OBJECTS = 20_000
MAX_FUTURES = 64
# Seconds between two checks of a TaskGroup, and of the waiters for a pool's job. Neither has a callback.
GROUP_INTERVAL = 1.0
WAITER_INTERVAL = 0.05

# Reports whether a receiver will never have the grant, or has failed with it. Any thread may call it.
Gone = Callable[[], bool]


class Fate:
    """The outcome of a future or TaskGroup. It keeps neither that nor its result alive."""

    def __init__(self) -> None:
        self.failed = False
        self.expected: weakref.WeakSet[Handover] = weakref.WeakSet()
        self.returned: weakref.WeakSet[Handover] = weakref.WeakSet()  # those whose grant is in the result

    @classmethod
    def of(cls, source: Any) -> "Fate":
        if (fate := _fates.get(source)) is None:
            fate = _fates[source] = cls()
            if isinstance(source, asyncio.TaskGroup):
                fate._poll(source)
            else:
                source.add_done_callback(fate._done)
        return fate

    def _poll(self, group: asyncio.TaskGroup) -> None:
        if getattr(group, "_tasks", None) or not getattr(group, "_exiting", True):
            asyncio.get_running_loop().call_later(GROUP_INTERVAL, self._poll, group)
        else:
            self.failed = getattr(group, "_aborting", False)

    def _done(self, future: Any) -> None:
        # exception() would suppress asyncio's report of an exception that nobody has retrieved.
        self.failed = future.cancelled() or getattr(future, "_exception", None) is not None
        if not self.failed and (
            grants := {id(grant): one for one in self.expected if (grant := one.grant())}
        ):
            self.returned.update(grants[id(part)] for part in _parts(future.result()) if id(part) in grants)


_fates: weakref.WeakKeyDictionary[object, Fate] = weakref.WeakKeyDictionary()
_creator = contextvars.ContextVar[Fate | None]("latchkey.creator", default=None)


def note_creator() -> None:
    """Record the task that is about to call `acquire`. A new task that runs the call inherits the record."""
    task = _current_task()
    _creator.set(Fate.of(task) if task else None)


class Handover:
    """The receivers of one grant."""

    def __init__(self) -> None:
        self.grant: Callable[[], object] = lambda: None
        self._users: set[Fate | None] = set()  # the tasks that have used the grant; None for any other user
        self._fate = Fate()  # of the future whose code acquires
        self._receivers: list[Gone] = []
        self._onward: dict[Fate, list[Gone]] = {}  # the receivers of the results of those tasks
        self._waited = False  # whether anybody has waited for that future
        self._budget = MAX_FUTURES

    @property
    def failed(self) -> bool:
        return (
            self in self._fate.returned
            and _all_gone(self._receivers)
            and all(user and (user is self._fate or self._is_gone(user)) for user in self._users.copy())
        )

    def note_use(self) -> None:
        """Record that the caller has the grant, by whatever route."""
        if self in self._fate.expected and None not in self._users:
            task = _current_task()
            self._users.add(Fate.of(task) if task and len(self._users) < MAX_FUTURES else None)

    def _is_gone(self, task: Fate) -> bool:
        return task.failed or (self in task.returned and _all_gone(self._onward.get(task, [])))

    def _expect(self, future: object) -> Fate:
        fate = Fate.of(future)
        fate.expected.add(self)
        return fate

    def _follow(self, future: object) -> list[Gone]:
        return [self._route(future, one) for one in itertools.islice(_waiters(future), self._budget + 1)]

    def _route(self, future: object, waiter: object) -> Gone:
        if waiter is _NOBODY:
            return lambda: self._waited
        if not self._budget or not isinstance(waiter, asyncio.Future | asyncio.TaskGroup):
            return lambda: False
        self._budget -= 1
        onward = self._follow(waiter)
        if isinstance(waiter, asyncio.Task):
            task = self._expect(waiter)
            self._onward.setdefault(task, onward)  # the first has no cycle
            return lambda: self._is_gone(task)
        if _discards(waiter, future) or (_is_gather(waiter) and not onward):
            group = Fate.of(waiter)
            return lambda: group.failed or _all_gone(onward)
        return lambda: _all_gone(onward)


class TaskHandover(Handover):
    """Create it in the acquiring task, before that suspends."""

    def __init__(self, acquiring: object) -> None:
        super().__init__()
        # The creator of a task that only runs the frame `acquiring` can fetch the result without a wait.
        task = asyncio.current_task()
        self._creator = (
            _creator.get() if task and getattr(task.get_coro(), "cr_frame", None) is acquiring else None
        )
        asyncio.get_running_loop().call_soon(self._note_waiters, task)  # an eager task has none yet

    def _note_waiters(self, task: object) -> None:
        self._waited = any(waiter is not _NOBODY for waiter in _waiters(task))

    async def deliver(self) -> None:
        """Find the receivers, just before the acquire returns."""
        if asyncio.current_task() is None:
            return
        unreachable = (
            self._waited and not any(_waiters(asyncio.current_task())) and await _is_task_unreachable()
        )
        task, creator = asyncio.current_task(), self._creator
        self._fate = self._expect(task)
        if unreachable:
            self._receivers = [lambda: True]
            return
        receivers = self._follow(task)
        waiters = list(itertools.islice(_waiters(task), MAX_FUTURES))
        if creator is not None and _NOBODY not in waiters:
            groups = [Fate.of(waiter) for waiter in waiters if _discards(waiter, task)]
            receivers.append(lambda: self._is_gone(creator) or any(one.failed for one in groups))
        self._receivers = receivers


class PoolHandover(Handover):
    """For an acquire in a job of a ThreadPoolExecutor, whose thread outlives the job."""

    def wait(self, acquired: Flag) -> None:
        """Wait for the acquire, and find the receivers. Outside a pool, do nothing."""
        if (job := _current_job()) is None:
            return
        interval = WAITER_INTERVAL
        while not acquired.is_set:
            self._waited |= bool(job.future._waiters or getattr(job.future._condition, "_waiters", None))
            acquired.wait(None if self._waited else interval)
            interval *= 2
        match list(_waiters(job.future)):
            case [] if self._waited and _is_only_reference(job, "future"):
                self._receivers = [lambda: True]
            case [asyncio.Future() as destination]:
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    destination.get_loop().call_soon_threadsafe(self._arrive, destination)
        self._fate = self._expect(job.future)

    def _arrive(self, destination: asyncio.Future[Any]) -> None:
        self._receivers = [lambda: True] if destination.cancelled() else self._follow(destination)


_UNKNOWN, _NOBODY = object(), object()


def _all_gone(receivers: list[Gone]) -> bool:
    return bool(receivers) and all(gone() for gone in receivers)


def _is_gather(waiter: object) -> bool:
    return type(waiter).__name__ == "_GatheringFuture"


def _discards(waiter: object, future: object) -> bool:
    """Report whether the result of the future is lost if a sibling fails.

    A program can still await its own task. `gather` clears `_log_destroy_pending` on the others.
    """
    return isinstance(waiter, asyncio.TaskGroup) or (
        _is_gather(waiter) and not getattr(future, "_log_destroy_pending", False)
    )


def _waiters(future: object) -> Iterator[object]:
    """Yield the tasks, futures and groups that get the result of a future or group."""
    if isinstance(future, asyncio.TaskGroup):
        yield getattr(future, "_parent_task", None) or _UNKNOWN
    for callback in getattr(future, "_done_callbacks", ()):
        yield from _targets(callback)
    for callback, _context in getattr(future, "_callbacks", None) or ():
        yield from _targets(callback)


def _targets(callback: Any) -> Iterator[object]:
    owner = getattr(callback, "__self__", None)
    package = str(getattr(getattr(callback, "func", callback), "__module__", "")).partition(".")[0]
    name = getattr(callback, "__name__", "")
    if isinstance(owner, asyncio.Task | asyncio.TaskGroup):
        yield owner
    elif package != "asyncio":
        if not isinstance(owner, Fate | set):  # a set only keeps running tasks alive
            yield _UNKNOWN
    elif isinstance(callback, functools.partial):  # wait_for
        yield from callback.args
    elif name in _RELAYS and inspect.isfunction(callback):
        cells = dict(zip(callback.__code__.co_freevars, callback.__closure__ or (), strict=True))
        if cell := cells.get(_RELAYS[name]):
            yield _NOBODY if _is_forgotten(cell) else cell.cell_contents or _UNKNOWN
    elif name not in _BYSTANDERS:
        yield _UNKNOWN


# The callbacks of gather, shield, wait and chained futures, with their variables for the next future.
_RELAYS = {
    "_done_callback": "outer",
    "_inner_done_callback": "outer",
    "_on_completion": "waiter",
    "_call_set_state": "destination",
}
# These callbacks of asyncio pass no result on, or only to the creator of the task.
_BYSTANDERS = {
    "_call_check_cancel",
    "_clear_awaited_by_callback",
    "_handle_completion",
    "_log_on_exception",
    "_outer_done_callback",
}


def _is_forgotten(cell: CellType) -> bool:
    """Report whether the cell has the last reference to the future of `run_coroutine_threadsafe`."""
    return (
        isinstance(cell.cell_contents, concurrent.futures.Future)
        and _is_only_reference(cell, "cell_contents")
        and not any(_waiters(cell.cell_contents))
    )


def _parts(result: object) -> list[Any]:
    """Return a result and the contents of its built-in containers."""
    parts: list[Any] = [result]
    with contextlib.suppress(RuntimeError):  # another thread has changed a container
        for part in parts:
            if type(part) in (list, set, dict) or issubclass(type(part), tuple):
                parts += itertools.islice(
                    part.values() if type(part) is dict else part, MAX_OBJECTS - len(parts)
                )
    return parts


def _current_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # no event loop
        return None


def _current_job() -> Any:
    frame = inspect.currentframe()
    while frame is not None:
        if (
            frame.f_code.co_qualname == "_WorkItem.run"
            and frame.f_globals["__name__"] == "concurrent.futures.thread"
        ):
            return frame.f_locals.get("self")
        frame = frame.f_back
    return None


def _is_only_reference(holder: object, attribute: str) -> bool:
    sample = SimpleNamespace(**{attribute: object()})
    return sys.getrefcount(getattr(holder, attribute)) <= sys.getrefcount(getattr(sample, attribute))


async def _is_task_unreachable() -> bool:
    """Report whether the current task has no more references than one that only its event loop knows."""
    counts = []

    async def count() -> None:
        await asyncio.sleep(0)
        counts.append(sys.getrefcount(asyncio.current_task()))

    asyncio.Task(count())
    await asyncio.sleep(0)
    await count()
    return len(counts) == 2 and counts[1] <= counts[0]
