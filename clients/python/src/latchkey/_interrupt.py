"""Stops asyncio code when its lock is lost."""

import asyncio
import weakref
from typing import Any

from ._lookout import Lookout
from ._reasons import ABANDONED


class Interruption:
    """While it is entered, a loss cancels the entering task, and leaving raises LockLost."""

    def __init__(self, lookout: Lookout) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock must be entered in an asyncio task")
        self._lookout, self._session = lookout, lookout.session
        self._loop = task.get_loop()
        # A task refers to the generator that it resumed, which must stay collectable to release its lock.
        self._entering = weakref.ref(task)
        self._cancelling = task.cancelling()
        self._cancelled: weakref.ref[asyncio.Task[Any]] | None = None
        self._entered = False

    def __enter__(self) -> None:
        self._session.check_start()
        self._lookout.on_end = self._on_end
        self._entered = True

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._entered = False
        self._lookout.on_end = None
        task = self._cancelled and self._cancelled()
        if task is not None and task is asyncio.current_task(self._loop):
            self._cancelled = None
            others = task.uncancel() - (self._cancelling if task is self._entering() else 0)
            if others <= 0 and isinstance(error, asyncio.CancelledError):
                raise self._session.lost() from None

    async def leave(self, error: BaseException | None) -> None:
        """Like `__exit__`, for a subclass that has to wait."""
        self.__exit__(None, error, None)

    def _on_end(self) -> None:
        session = self._session
        # The task has already left an abandoned block.
        if not (session.released or session.left_held) and session.closing != ABANDONED:
            session.cancelled = True
            self._schedule()

    def _schedule(self) -> None:
        self._cancel(self._entering())

    def _cancel(self, task: asyncio.Task[Any] | None) -> None:
        """Cancel a suspended task at once, because after a pause it may already be scheduled."""
        if self._entered and task is not None and task.cancel():
            self._cancelled = weakref.ref(task)
