"""Gives a decorated function its grant without changing its signature, which frameworks inspect."""

import contextlib
import contextvars
from collections.abc import Iterator

from ._grant import AsyncGrant, Grant

_grants = contextvars.ContextVar[tuple[Grant | AsyncGrant, ...]]("latchkey.grants", default=())


def current_grant(name: str | None = None) -> Grant | AsyncGrant:
    """Return the grant of the innermost running function that `lock` or `skip_if_busy` decorates.

    With a name, return the innermost such grant of that lock. Raise LookupError if there is none.
    It also works in the tasks that the function starts, and in `asyncio.to_thread`.
    """
    for grant in _grants.get():
        if name is None or name in grant.tokens:
            return grant
    lock = "a lock" if name is None else f"lock {name!r}"
    raise LookupError(f"current_grant must be called in a function that is decorated with {lock}")


@contextlib.contextmanager
def providing(grant: Grant | AsyncGrant) -> Iterator[None]:
    """A generator shares its consumer's context, so it must not yield inside this block."""
    previous = _grants.set((grant, *_grants.get()))
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # the garbage collector closes a coroutine in any context
            _grants.reset(previous)
