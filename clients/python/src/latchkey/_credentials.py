"""The user and password for each login."""

import asyncio
import inspect
import math
from collections.abc import Callable

from ._engine import Engine
from ._errors import Error
from ._lifetime import clock
from ._workers import Workers, hang_timeout

Login = tuple[str, str]  # a user and a password
Callback = Callable[[], Login]

# Seconds to wait for the callback if its previous result may still be valid.
PATIENCE = 0.25
# A call that has not returned after so many seconds may hang, so another starts.
CALL_INTERVAL = 2.0
# The pause after a failed login is a share of the time since the first failure, within bounds in seconds.
# After failures for 55% of its TTL, a holder thus still logs in before its lease ends.
PAUSE_SHARE = 0.2
MIN_PAUSE = 0.1
MAX_PAUSE = 1.0


def check_credentials(
    user: str | None, password: str | None, callback: Callback | None
) -> Login | Callback | None:
    if (user is None) != (password is None):
        raise ValueError("user and password must be given together")
    if user is not None and password is not None:
        if callback is not None:
            raise ValueError("credentials cannot be combined with user and password")
        return user, password
    if callback is not None and (not callable(callback) or inspect.iscoroutinefunction(callback)):
        raise TypeError("credentials must be a function that returns (user, password), and not an async def")
    return callback


class Credentials:
    """Calls the callback, if any, and paces failing logins. Only the background thread uses it."""

    def __init__(self, engine: Engine, source: Login | Callback) -> None:
        self._engine, self._source = engine, source
        self.can_change = callable(source)
        self._workers = Workers(engine, math.inf)
        self._accepted: Login | None = None  # the last one that worked
        self._known: Login | None = None  # the callback's last result that the server has not rejected
        self._next: asyncio.Future[Login | Error] | None = None  # the outcome of the first call to end
        self._called = 0.0
        self._started = self._newest = (
            0  # the numbers of the latest call, and of the latest that has returned
        )
        self._failing_since: float | None = None
        self.retry_at = 0.0  # the earliest time of the next login, by clock()

    async def get(self) -> tuple[Login, bool]:
        """Return the credentials and whether they are current, or raise Error.

        The previous result stands in for a slow or failing callback, whose outage must not cost a lock.
        """
        await asyncio.sleep(self.retry_at - clock())
        if not callable(self._source):
            return self._source, True
        call = self._call(self._source)
        await asyncio.wait([call], timeout=PATIENCE)
        if not self._known:
            await asyncio.wait([call], timeout=CALL_INTERVAL if self._accepted else None)
        if call.done() and not isinstance(outcome := call.result(), Error):
            return outcome, True
        if previous := self._known or self._accepted:  # a password change may have been undone
            return previous, False
        self._back_off()
        raise Error(str(call.result()))

    @property
    def have_worked(self) -> bool:
        return self._accepted is not None

    def accepted(self, login: Login) -> None:
        self._accepted = login
        self._known = self._known or login
        self._failing_since, self.retry_at = None, 0.0

    def rejected(self, login: Login) -> None:
        if self._known == login:
            self._known = None if login == self._accepted else self._accepted
        self._back_off()

    def close(self) -> None:
        self._workers.close()

    def _back_off(self) -> None:
        now = clock()
        self._failing_since = self._failing_since or now
        self.retry_at = now + min(max((now - self._failing_since) * PAUSE_SHARE, MIN_PAUSE), MAX_PAUSE)

    def _call(self, callback: Callback) -> asyncio.Future[Login | Error]:
        number = self._started + 1

        def run() -> None:
            outcome = _outcome_of(callback)
            self._engine.submit(lambda: self._returned(number, outcome))

        interval = hang_timeout(CALL_INTERVAL, self._started - self._newest)
        if self._next is None or clock() > self._called + interval:
            if self._next is not None:
                self._engine.warn("the credentials callback has not returned; calling it again")
            self._called, self._started = clock(), number
            self._workers.submit(run)
        self._next = self._next or self._engine.loop.create_future()
        return self._next

    def _returned(self, number: int, outcome: Login | Error) -> None:
        if number < self._newest:
            return  # it may have read an older secret
        self._newest = number
        if isinstance(outcome, Error):
            self._engine.warn(str(outcome))
        else:
            self._known = outcome
        if self._next is not None:
            self._next.set_result(outcome)
            self._next = None


def _outcome_of(callback: Callback) -> Login | Error:
    try:
        result: object = callback()
    except BaseException as error:
        # The repr of a UnicodeError would contain the secret.
        return Error(f"the credentials callback raised {type(error).__name__}: {error}")
    match result:
        case (str(user), str(password)):
            return user, password
    return Error("the credentials callback must return (user, password) as two strings")
