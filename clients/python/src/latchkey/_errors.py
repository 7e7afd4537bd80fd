"""The exceptions of the package."""

from collections.abc import Sequence
from typing import Literal, Self

Cause = Literal["expired", "taken", "hold_limit", "closed"]


class Error(Exception):
    """The base class of this package's exceptions. `code` is the server's `error_code`, if it sent one."""

    code: str | None = None

    def _with_code(self, code: str | None) -> Self:
        self.code = code
        return self


class NotAcquired(Error):
    """The lock was not acquired within the timeout. `holders` are the client IDs of its holders."""

    def __init__(self, message: str, holders: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.holders = list(holders)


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


class RequestError(Error):
    """The server rejected the request with the HTTP status `status`."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class PermissionDenied(RequestError):
    """The login failed, or the user lacks permission for the lock."""

    _transient = False  # whether a login failed after an earlier one had succeeded
