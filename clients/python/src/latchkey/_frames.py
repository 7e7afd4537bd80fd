"""Finds the frame or async generator that contains a block, and the task that runs it."""

import asyncio
import dis
import gc
import inspect
import itertools
from collections.abc import Iterator
from types import AsyncGeneratorType, CodeType, FrameType
from typing import Any

AsyncGenerator = AsyncGeneratorType[Any, Any]
# Identifies a frame without keeping its variables alive.
Anchor = tuple[int, CodeType]

# Built-in awaitables that have no attribute for the object they wrap.
_WRAPPERS = {"async_generator_asend", "async_generator_athrow", "anext_awaitable", "coroutine_wrapper"}


def generator_frame(frame: FrameType | None) -> FrameType | None:
    """Given the frame of an `__aenter__`, return the frame of its block if that is an async generator's.

    Context managers that wrap the lock are skipped, because the block is their caller's.
    """
    while frame is not None:
        is_generator = frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR
        if is_generator and not _in_contextlib(frame.f_back):
            return frame
        if not (is_generator or _in_contextlib(frame) or frame.f_code.co_name == "__aenter__"):
            return None
        frame = frame.f_back
    return None


def block_anchor(frame: FrameType | None) -> Anchor | None:
    """Given the frame of an `__enter__` or `__aenter__`, identify the frame of its `with` statement.

    Context managers that wrap the lock are skipped. The result is None if the lock is entered by an ordinary
    call, because the caller may hand it to another thread.
    """
    while frame is not None and (
        frame.f_code.co_name in ("__enter__", "__aenter__") or _is_entered_by_contextlib(frame)
    ):
        frame = frame.f_back
    if frame is None or _in_contextlib(frame):
        return None
    code = frame.f_code
    instruction = dis.opname[code.co_code[frame.f_lasti]]
    if instruction == "BEFORE_WITH" or _awaits_aenter(code, frame.f_lasti):
        return id(frame), code
    # Since Python 3.14, a `with` statement loads `__enter__` and calls it like any method.
    if instruction == "CALL" and _previous(code, frame.f_lasti, 1)[0] == "LOAD_SPECIAL":
        return id(frame), code
    return None


def _is_entered_by_contextlib(frame: FrameType) -> bool:
    caller = frame.f_back
    return caller is not None and _in_contextlib(caller) and caller.f_code.co_name.endswith("enter__")


def _awaits_aenter(code: CodeType, offset: int) -> bool:
    # The frame is at SEND or at the YIELD_VALUE after it. The argument 1 stands for `__aenter__`.
    return any(_previous(code, offset, count) == ("GET_AWAITABLE", 1) for count in (2, 3))


def _previous(code: CodeType, offset: int, count: int) -> tuple[str, int]:
    """Return the name and argument of the instruction that is `count` before the one at the offset."""
    raw = code.co_code
    while count and offset > 0:
        offset -= 2
        count -= dis.opname[raw[offset]] != "CACHE"
    return dis.opname[raw[offset]], raw[offset + 1]


def is_running(anchor: Anchor | None) -> bool:
    """Report whether the frame is one of the callers."""
    frame = inspect.currentframe()
    while frame is not None and (id(frame), frame.f_code) != anchor:
        frame = frame.f_back
    return frame is not None


def _in_contextlib(frame: FrameType | None) -> bool:
    return frame is not None and frame.f_globals.get("__name__") == "contextlib"


def _await_chain(task: asyncio.Task[Any]) -> Iterator[object]:
    """Yield the awaitables and generators in which a suspended task is waiting, outermost first."""
    link: object = task.get_coro()
    while True:
        yield link
        if inspect.isasyncgen(link):
            link = link.ag_await
        elif inspect.iscoroutine(link):
            link = link.cr_await
        elif inspect.isgenerator(link):
            link = link.gi_yieldfrom
        elif type(link).__name__ in _WRAPPERS:
            link = next(iter(gc.get_referents(link)), None)
        else:
            return


def awaited_generators(task: asyncio.Task[Any]) -> Iterator[AsyncGenerator]:
    """Yield the async generators in which a suspended task is waiting."""
    return (link for link in _await_chain(task) if inspect.isasyncgen(link))


def is_unwinding(task: asyncio.Task[Any], generator: AsyncGenerator) -> bool:
    """Report whether the task is waiting in the generator's `aclose` or `athrow`."""
    return any(
        link is generator and type(step).__name__ == "async_generator_athrow"
        for step, link in itertools.pairwise(_await_chain(task))
    )


def running_task(generator: AsyncGenerator) -> asyncio.Task[Any] | None:
    """Return the task that is waiting in the generator."""
    return next((task for task in asyncio.all_tasks() if generator in awaited_generators(task)), None)
