"""Refuses a function's result whose code would run after the lock has ended."""

from collections.abc import AsyncGenerator, Coroutine, Generator
from typing import TypeVar

T = TypeVar("T")


def refuse_deferred(function: object, result: T, label: str) -> T:
    """Return the result, unless it is a generator, an async generator or a coroutine."""
    if isinstance(result, Coroutine):
        remedy = "await it in an async def, and lock that function"
    elif isinstance(result, Generator | AsyncGenerator):
        remedy = "return a list, or decorate a function that yields the items"
    else:
        return result
    if isinstance(result, Coroutine | Generator):
        result.close()
    raise TypeError(
        f"{function!r} returned {result!r}, which would run after the release of {label}; {remedy}"
    )
