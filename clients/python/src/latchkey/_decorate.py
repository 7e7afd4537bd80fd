"""Wrappers that hold a lock while the body of a function runs.

Calling a coroutine function or a generator function does not run its body, so each kind has its own wrapper.
"""

import asyncio
import contextlib
import functools
import inspect
import itertools
from collections.abc import AsyncGenerator, Callable, Generator
from typing import Any, Self

from ._block import AsyncBlock, Block, NewClaim
from ._core import BaseClient
from ._current import providing
from ._deferred import refuse_deferred
from ._engine import log
from ._errors import NotAcquired
from ._grant import BaseGrant
from ._interrupt import Interruption

Function = Callable[..., Any]

# A proxy object can return a new object for every `__wrapped__`.
MAX_LAYERS = 64
_ANY_ARGUMENTS = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS


class Decorator:
    """With `skip`, a wrapper returns None or yields nothing instead of raising NotAcquired for its lock."""

    def __init__(self, client: BaseClient, new_claim: NewClaim, skip: bool = False) -> None:
        self._client, self._new_claim, self._skip = client, new_claim, skip

    def for_threads(self, function: Function) -> Function:
        """Wrap a function for the threaded client."""
        if _is(inspect.iscoroutinefunction, function) or _is(inspect.isasyncgenfunction, function):
            return self.for_asyncio(function)
        if _is(inspect.isgeneratorfunction, function):
            return self._wrap_generator(function)
        return self._wrap_function(function)

    def for_asyncio(self, function: Function) -> Function:
        """Wrap an async generator function, or any function that returns an awaitable."""
        if _is(inspect.isasyncgenfunction, function):
            return self._wrap_async_generator(function)

        @functools.wraps(function)
        async def wrapper(*args: Any, **kwargs: Any) -> Any:
            with _Skipping(self._skip) as skipping:
                async with AsyncBlock(self._client, self._new_claim) as grant:
                    skipping.stop(grant)
                    with Interruption(grant._lookout), providing(grant):
                        result = await function(*args, **kwargs)
                    return refuse_deferred(function, result, grant._session.claim.label)

        return wrapper

    def _wrap_function(self, function: Function) -> Function:
        # Below another decorator, the body to protect may be one that runs after the call.
        wraps_generator = _wraps(inspect.isgeneratorfunction, function)
        wraps_async = _wraps(inspect.iscoroutinefunction, function) or _wraps(
            inspect.isasyncgenfunction, function
        )

        @functools.wraps(function)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            result, relocks = None, False
            with _Skipping(self._skip) as skipping, Block(self._client, self._new_claim) as grant:
                skipping.stop(grant)
                with providing(grant):
                    result = function(*args, **kwargs)
                if wraps_generator or wraps_async:
                    _reject_wrapped(function, result, wraps_async, grant._session.claim.label)
                relocks = wraps_generator and inspect.isgenerator(result) and result.__name__ != "<genexpr>"
                if not relocks:
                    refuse_deferred(function, result, grant._session.claim.label)
            return self._wrap_generator(lambda: result)() if relocks else result

        return wrapper

    def _wrap_generator(self, function: Function) -> Function:
        @functools.wraps(function)
        def wrapper(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
            with _Skipping(self._skip) as skipping, Block(self._client, self._new_claim) as grant:
                skipping.stop(grant)
                generator = function(*args, **kwargs)
                try:
                    resume, value = generator.send, None
                    while True:
                        grant._session.check_start()
                        try:
                            with providing(grant):
                                item = resume(value)
                        except StopIteration as stop:
                            return stop.value
                        try:
                            with grant._session.tether.jobs.suspended():
                                resume, value = generator.send, (yield item)
                        except GeneratorExit:
                            raise
                        except BaseException as error:
                            resume, value = generator.throw, error
                finally:
                    with providing(grant):
                        generator.close()

        return wrapper

    def _wrap_async_generator(self, function: Function) -> Function:
        @functools.wraps(function)
        async def wrapper(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
            with _Skipping(self._skip) as skipping:
                async with AsyncBlock(self._client, self._new_claim) as grant:
                    skipping.stop(grant)
                    generator = function(*args, **kwargs)
                    try:
                        resume, value = generator.asend, None
                        while True:
                            try:
                                # Each step may run in another task.
                                with Interruption(grant._lookout), providing(grant):
                                    item = await resume(value)
                            except StopAsyncIteration:
                                return
                            try:
                                with grant._session.tether.jobs.suspended():
                                    resume, value = generator.asend, (yield item)
                            except GeneratorExit:
                                raise
                            except BaseException as error:
                                resume, value = generator.athrow, error
                    finally:
                        with providing(grant):
                            await generator.aclose()

        return wrapper


class _Skipping:
    """Suppresses NotAcquired until the lock is acquired. A later one is the function's own."""

    def __init__(self, active: bool) -> None:
        self._active = active
        self._grant: BaseGrant | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        if not self._active or not isinstance(error, Exception):
            return False
        if self._grant is None:
            return isinstance(error, NotAcquired)
        claim = self._grant._session.claim
        if claim.server_keeps_minimum:
            log.warning(
                "a function failed under %s; skip_if_busy skips its retries until hold_at_least has passed",
                claim.label,
            )
        return False

    def stop(self, grant: BaseGrant) -> None:
        self._grant = grant


def _is(kind: Callable[[object], bool], function: Function) -> bool:
    return kind(function) or kind(type(function).__call__)


def _wraps(kind: Callable[[object], bool], function: Function) -> bool:
    """Report whether a function is a decorator's wrapper around one of this kind."""
    layers = [function]
    for layer in itertools.islice(layers, MAX_LAYERS):
        inner = [getattr(layer, "__wrapped__", None)]
        if isinstance(layer, functools.partial):
            inner.append(layer.func)
        elif inspect.isfunction(layer) and layer.__code__.co_flags & _ANY_ARGUMENTS == _ANY_ARGUMENTS:
            for cell in layer.__closure__ or ():  # of a decorator that does not use functools.wraps
                with contextlib.suppress(ValueError):  # the variable is not assigned yet
                    if inspect.isfunction(cell.cell_contents):
                        inner.append(cell.cell_contents)
        layers += [one for one in inner if callable(one) and one not in layers]
    return any(_is(kind, layer) for layer in layers)


def _reject_wrapped(function: Function, result: object, wraps_async: bool, label: str) -> None:
    # Locking again for an awaitable would deadlock: the next call blocks the event loop that it needs.
    if wraps_async and (inspect.isawaitable(result) or inspect.isasyncgen(result)):
        if inspect.iscoroutine(result):
            result.close()
        elif asyncio.isfuture(result):
            result.cancel()
        remedy = "decorate the async def itself"
    elif isinstance(result, contextlib.ContextDecorator | contextlib.AsyncContextDecorator):
        remedy = "put the contextlib decorator above the lock"
    else:
        return
    raise TypeError(
        f"{function!r} returned {result!r}, which would run after the release of {label}; {remedy}"
    )
