"""The exceptions of the package."""

import contextlib
import copy
from collections.abc import Iterator, Sequence
from typing import Literal, Self

Cause = Literal["expired", "taken", "hold_limit", "closed"]


class Error(Exception):
    """The base class of this package's exceptions. `code` is the server's `error_code`, if it sent one."""

    code: str | None = None

    def _with_code(self, code: str | None) -> Self:
        self.code = code
        return self

    def _naming(self, label: str) -> Self:
        """Return an error whose message names a lock. Several calls may share this one."""
        if label in str(self):
            return self
        named = copy.copy(self)
        named.args = (f"{self} ({label})",)
        return named


class NotAcquired(Error):
    """The lock was not acquired within the timeout, so the call's own block or function has not run.

    `holders` are the client IDs of its oldest holders, at most ten. `holder_count` counts all holders.
    """

    def __init__(self, message: str, holders: Sequence[str] = (), holder_count: int = 0) -> None:
        super().__init__(message)
        self.holders = list(holders)
        self.holder_count = max(holder_count, len(self.holders))


class Deadlock(Error):
    """Clients wait for each other. `cycle` lists (client ID, awaited lock), starting with the caller."""

    def __init__(self, message: str, cycle: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__(message)
        self.cycle = list(cycle)


class LockLost(Error):
    """The lock or queue entry was released or force-released, may have expired, or its client closed."""

    # Why a holder has to stop. It is None if the application gave the lock up.
    cause: Cause | None = None


class HoldLimitReached(LockLost):
    """The client gave up the lock after `hold_at_most`."""

    cause = "hold_limit"


class StaleToken(Error):
    """`check_fence` rejected `token`, because `resource` has seen the higher token `newest`."""

    def __init__(self, message: str, resource: str = "", token: int = 0, newest: int = 0) -> None:
        super().__init__(message)
        self.resource, self.token, self.newest = resource, token, newest


class Unavailable(Error):
    """No endpoint completed the request in time."""


class DifferentClusters(Error):
    """The endpoints belong to different clusters, each of which could grant the same lock."""

    _pause = 0.0  # the seconds after which a campaign tries again


class NestedCallFailed(Error):
    """A block or function has run, and failed with the error of an inner acquire, which is `__cause__`."""


class RequestError(Error):
    """The server rejected the request with the HTTP status `status`."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class PermissionDenied(RequestError):
    """The login failed, or the user lacks permission for the lock."""

    _transient = False  # whether a login failed after an earlier one had succeeded


# The errors after which a caller may assume that its block has not run.
NOT_RUN = (NotAcquired, Unavailable, DifferentClusters)


@contextlib.contextmanager
def naming(label: str) -> Iterator[None]:
    """Make the errors of a call name its lock or election."""
    try:
        yield
    except Error as error:
        if (named := error._naming(label)) is error:
            raise
        raise named.with_traceback(error.__traceback__) from error.__cause__


def disambiguate(error: BaseException, label: str) -> BaseException:
    """Replace the errors of a block's body that its caller would take for a failure of its own acquire."""
    if isinstance(error, NOT_RUN):
        wrapper = NestedCallFailed(f"the work under {label} has started, and failed: {error}")
        wrapper.__cause__ = error
        return wrapper
    if isinstance(error, BaseExceptionGroup) and error.subgroup(NOT_RUN):
        return error.derive([disambiguate(member, label) for member in error.exceptions])
    return error
