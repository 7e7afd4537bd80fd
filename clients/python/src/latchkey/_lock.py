"""The results of the clients' `lock` methods, which are context managers and decorators."""

import inspect
from collections.abc import Callable
from typing import Any, TypeVar, cast

from ._block import AsyncBlock, Block
from ._decorate import Decorator
from ._flag import Flag
from ._frames import generator_frame
from ._grant import AsyncGrant
from ._interrupt import Interruption
from ._unwind import GeneratorInterruption, Owner

F = TypeVar("F", bound=Callable[..., Any])


class Lock(Block):
    """Holds a lock for one `with` block, or for each call of a decorated function."""

    def __call__(self, function: F) -> F:
        return cast(F, Decorator(self._client, self._new_claim).for_threads(function))


class AsyncLock(AsyncBlock):
    """Holds a lock for one `async with` block, or for each call of a decorated function."""

    def __call__(self, function: F) -> F:
        return cast(F, Decorator(self._client, self._new_claim).for_asyncio(function))

    async def __aenter__(self) -> AsyncGrant:
        frame = generator_frame(inspect.currentframe())
        owner = Owner(frame) if frame else None
        grant = await super().__aenter__()
        lookout = grant._lookout
        self._jobs.owns_context = owner is None
        try:
            self._interruption = GeneratorInterruption(lookout, owner) if owner else Interruption(lookout)
            self._interruption.__enter__()
        except BaseException as error:
            grant._session.abort()
            await super()._leave(self._start_leaving(None), error)
            raise
        return grant

    async def _leave(self, awaited: Flag | None, error: BaseException | None) -> None:
        try:
            await super()._leave(awaited, error)
        finally:
            await self._interruption.leave(error)
