"""Stops an `async with` block in an async generator when its lock is lost.

Any task can resume a generator, so cancelling the task that entered the block is not enough. If the
generator is waiting at an `await`, the task that resumed it is cancelled. If it is suspended at a `yield`,
a helper task throws the cancellation into it, which unwinds the block.

The helper must not finish the generator: its consumer would take that for the regular end of the items.
The generator is therefore *parked* in the block's `__aexit__`, where the next fetch raises LockLost.
"""

import asyncio
import contextlib
import types
import weakref
from collections.abc import Coroutine, Generator
from typing import Any

from ._frames import AsyncGenerator, awaited_generators, is_unwinding, running_task
from ._interrupt import Interruption
from ._lookout import Lookout

# The blocks to unwind in each generator. Nested locks can be lost together, and one helper serves them all.
_pending: dict[AsyncGenerator, list["GeneratorInterruption"]] = {}


class Owner:
    """The async generator that contains a block. Create it before the entering task suspends."""

    def __init__(self, frame: types.FrameType) -> None:
        # It is weak, so that an abandoned generator is collected and releases its lock.
        self.generator: weakref.ref[AsyncGenerator] | None = None
        if task := asyncio.current_task():
            task.get_loop().call_soon(self._find, task, frame)

    def _find(self, task: asyncio.Task[Any], frame: types.FrameType) -> None:
        for generator in awaited_generators(task):
            if generator.ag_frame is frame:
                self.generator = weakref.ref(generator)


class GeneratorInterruption(Interruption):
    """An Interruption for a block in an async generator."""

    def __init__(self, lookout: Lookout, owner: Owner) -> None:
        super().__init__(lookout)
        self._owner = owner
        self._helper: asyncio.Task[None] | None = None
        self._throw: Coroutine[Any, Any, Any] | None = None  # the helper's athrow, while it runs

    async def leave(self, error: BaseException | None) -> None:
        if self._throw is None:
            return await super().leave(error)
        # Resuming the generator from within fails, and the failure clears its `ag_running`. If the flag
        # stayed set, the next fetch would raise RuntimeError instead of LockLost.
        with contextlib.suppress(ValueError, RuntimeError):
            self._throw.send(None)
        try:
            await _Park()
        except BaseException as thrown:
            await super().leave(thrown)
            raise
        await super().leave(None)
        if isinstance(error, asyncio.CancelledError):
            raise self._session.lost() from None

    def _schedule(self) -> None:
        generator = self._generator()
        entering_cancelled = False
        if generator is None or not _is_stepping(generator):
            # The entering task may be working under the lock, with the generator as its context manager.
            # It resumes before the helper starts, so that it can close the generator itself.
            entering_cancelled = self._entering() is not None
            self._cancel(self._entering())
        elif task := running_task(generator):
            return self._cancel(task)
        # A task factory might start the helper eagerly, inside the task that it has to cancel.
        self._helper = asyncio.Task(self._interrupt(entering_cancelled), loop=self._loop)

    def _generator(self) -> AsyncGenerator | None:
        return self._owner.generator() if self._owner.generator else None

    async def _interrupt(self, entering_cancelled: bool) -> None:
        generator = self._generator()
        if generator is not None and _is_stepping(generator):
            task = running_task(generator) or self._entering()
            if not (
                entering_cancelled and task and task is self._entering() and is_unwinding(task, generator)
            ):
                self._cancel(task)
            return
        if not entering_cancelled:
            self._cancel(self._entering())
        if generator is None:
            return
        if generator in _pending:
            return _pending[generator].append(self)
        _pending[generator] = [self]
        try:
            for block in _pending[generator]:
                await block._unwind(generator)
        finally:
            del _pending[generator]

    async def _unwind(self, generator: AsyncGenerator) -> None:
        if self._entered:
            self._throw = generator.athrow(asyncio.CancelledError())
            try:
                await _UntilParked(self._throw)
            finally:
                self._throw = None


def _is_stepping(generator: AsyncGenerator) -> bool:
    """Report whether a task other than a helper is running the generator."""
    return generator.ag_running and generator not in _pending


class _Park:
    def __await__(self) -> Generator[object, None, None]:
        yield self


class _UntilParked:
    """Awaits a step of a generator, but returns when the step parks."""

    def __init__(self, step: Coroutine[Any, Any, Any]) -> None:
        self._step = step

    def __await__(self) -> Generator[Any, None, None]:
        with contextlib.suppress(StopIteration, StopAsyncIteration):
            awaited = self._step.send(None)
            while not isinstance(awaited, _Park):
                try:
                    yield awaited
                except BaseException as error:
                    awaited = self._step.throw(error)
                else:
                    awaited = self._step.send(None)
