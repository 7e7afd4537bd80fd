"""An election that runs in the background."""

import asyncio
import contextlib
import copy
import inspect
import math
from collections.abc import Callable, Iterator
from typing import Self

from ._caller import Caller, current_candidate
from ._core import Core
from ._election import CAMPAIGN_PAUSE, Candidacy, is_transient
from ._engine import log
from ._errors import Error
from ._flag import Flag
from ._lifetime import clock
from ._session import RELEASED, Session, until_check
from ._tether import Tether
from ._workers import Workers

OnChange = Callable[[int | None], object]

CLOSED = "the candidate is closed"


class BaseCandidate:
    """Campaigns on the background thread until it is closed. `error` is the permanent error that ended it."""

    def __init__(self, core: Core, claim: Candidacy, on_change: OnChange | None, caller: Caller) -> None:
        if on_change is not None and not callable(on_change):
            raise TypeError(f"on_change must be a function, not {type(on_change).__name__}")
        self.name = claim.names[0]
        self.error: Exception | None = None
        self._core, self._engine, self._claim = core, core.engine, claim
        self._on_change = on_change or (lambda _: None)
        self._tether = Tether(caller)
        self._tether.of_candidate = True
        self._session: Session | None = None
        self._closed = False
        self._changed = Flag()  # replaced at each change; read it before the state
        self._finished = Flag()
        self._announced: int | None = None  # the argument of the latest callback
        self._stopped = Flag()  # set when the callback has handled the end of the latest term
        self._stopped.set()
        self._awaited: list[BaseCandidate] = []  # the candidates that the callback is waiting for

    @property
    def token(self) -> int | None:
        """The fencing token, or None unless this candidate leads. Each read checks the lease clock."""
        session = self._session
        token = session.tokens.get(self.name) if session else None
        return token if session and session.lifetime.remaining() and not self._closed else None

    @property
    def is_leader(self) -> bool:
        """Turns false before the lease can have expired."""
        return self.token is not None

    def _start(self) -> None:
        self._core.candidates.add(self)
        self._engine.submit(lambda: self._engine.spawn(self._run()))

    async def _run(self) -> None:
        try:
            while not self._closed:
                try:
                    await self._serve_term()
                except Exception as error:
                    self._handle(error)
                if not self._closed:
                    await asyncio.sleep(CAMPAIGN_PAUSE)
            if self._session is not None:
                await self._session.revoked.wait_async()
        finally:
            self._core.candidates.discard(self)
            self._finished.set()

    async def _serve_term(self) -> None:
        with self._core.acquiring(self._claim, self._tether) as session:
            self._session = session
            await self._await(session.acquired)
            session.acquired.get()
        self._publish()
        await self._await(session.ended)
        self._publish()
        self._engine.spawn(session.resign_after(self._stopped))
        await self._await(session.revoking)
        if session.lifetime.reason != RELEASED:
            raise session.lost()

    async def _await(self, flag: Flag) -> None:
        while not flag.is_set:
            await flag.wait_async_for(until_check())
            if self._tether.caller.loop_closed:
                self._close_without_callback()

    def _handle(self, error: Exception) -> None:
        if self._closed:
            return
        if is_transient(error):
            return self._engine.warn(f"campaigning again: {error}")
        self._engine.warn(f"no longer campaigning for {self._claim.label}: {error}")
        self.error, self._closed = error, True
        self._publish()

    def _publish(self) -> None:
        changed, self._changed = self._changed, Flag()
        changed.set()

    def _changes(self) -> Iterator[int | None]:
        """Yield the callback's pending arguments. They omit a term that ended while the callback was busy."""
        while True:
            if self._announced is None:
                # Invariant: the flag is clear before the token is read, so no resignation overtakes a start.
                if self._stopped.is_set:
                    self._stopped = Flag()
                if (token := self.token) is None:
                    return self._stopped.set()
                self._announced = token
                yield token
            if self.token == self._announced:
                return
            self._announced = None
            yield None
            self._stopped.set()

    def _step_down(self) -> Flag | None:
        """Return a flag that is set after the resignation, or None if there is nothing to wait for."""
        session = self._session
        if session is None or not session.tokens:
            return None
        if not session.lifetime.remaining():
            return session.revoked if session.lifetime.reason == RELEASED else None
        session.lifetime.end(RELEASED)
        self._engine.submit(lambda: session.end(RELEASED))
        return session.revoked

    def _close(self) -> Flag:
        def end() -> None:
            if self._session is not None:
                self._session.end(CLOSED)
            self._publish()

        self._closed = True
        self._engine.submit(end)
        return self._finished

    def _close_without_callback(self) -> None:
        """Close a candidate whose callback can never run again."""
        self._close()
        self._stopped.set()

    @contextlib.contextmanager
    def _waiting(self) -> Iterator[bool]:
        """Yield whether the caller may wait. A resignation waits for its callback, which can form a cycle."""
        caller = current_candidate.get()
        awaited = caller._awaited if isinstance(caller, BaseCandidate) else []
        awaited.append(self)  # before the check, so that one of two concurrent callers sees the cycle
        try:
            yield not (self._depends_on(caller) or self._engine.inherited or self._engine.is_current_thread)
        finally:
            awaited.remove(self)

    def _depends_on(self, candidate: object) -> bool:
        """Report whether the resignation waits for a candidate's callback, directly or through others."""
        reached = [self]
        for one in reached:
            reached += [other for other in one._awaited.copy() if other not in reached]
        return candidate in reached

    def _check_open(self) -> None:
        if self._engine.inherited:
            raise Error("a child does not inherit a candidate across fork(); call elect in the child")
        if self._closed:
            raise copy.copy(self.error) or Error(CLOSED)

    def _log_callback_failure(self) -> None:
        log.exception("the on_change callback of election %r failed", self.name)


class Candidate(BaseCandidate):
    """The result of `Client.elect`. Safe for use from any thread."""

    def __init__(self, core: Core, claim: Candidacy, on_change: OnChange | None) -> None:
        if inspect.iscoroutinefunction(on_change):
            raise TypeError("Client.elect cannot run a coroutine function; use AsyncClient.elect")
        super().__init__(core, claim, on_change, Caller())
        self._workers = None if on_change is None else Workers(core.engine, 1)
        self._queued = False  # whether a call of _notify has yet to start
        self._start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def wait_leader(self, timeout: float | None = None) -> int | None:
        """Wait for the leadership, and return its token or None after the timeout.

        If the candidate has ended, raise its `error`, or Error after `close`.
        """
        deadline = math.inf if timeout is None else clock() + timeout
        while True:
            changed = self._changed
            self._check_open()
            if (token := self.token) or not changed.wait(deadline - clock()):
                return token

    def step_down(self) -> None:
        """Resign, and campaign again at the end of the queue. A standby keeps its position."""
        resigned = self._step_down()
        with self._waiting() as can_wait:
            if resigned and can_wait:
                resigned.wait()

    def close(self) -> None:
        """Resign or leave the queue. It is idempotent."""
        finished = self._close()
        with self._waiting() as can_wait:
            if can_wait:
                finished.wait()

    def _close(self) -> Flag:
        # Without a callback, nothing tells when a daemon thread has stopped working with its token.
        may_be_working = self._workers is None and self._tether.caller.on_other_thread and self.is_leader
        if self._engine.exiting and may_be_working and self._session is not None:
            self._session.left_to_expire = True
        return super()._close()

    def _publish(self) -> None:
        if self._workers is not None:
            if not self._queued:
                self._queued = True
                self._workers.submit(self._notify)
            if self._closed:
                self._workers.close()
        super()._publish()

    def _notify(self) -> None:
        current_candidate.set(self)
        self._queued = False
        for token in self._changes():
            try:
                self._on_change(token)
            except BaseException:
                self._log_callback_failure()


class AsyncCandidate(BaseCandidate):
    """The result of `AsyncClient.elect`. It is closed when its event loop shuts down."""

    def __init__(self, core: Core, claim: Candidacy, on_change: OnChange | None) -> None:
        super().__init__(core, claim, on_change, Caller())
        self._task = asyncio.get_running_loop().create_task(self._follow())
        self._tether.caller = Caller(self._task)
        self._task.add_done_callback(lambda _: self._close_without_callback())
        self._start()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def wait_leader(self, timeout: float | None = None) -> int | None:
        """See `Candidate.wait_leader`."""
        deadline = math.inf if timeout is None else clock() + timeout
        while True:
            changed = self._changed
            self._check_open()
            if (token := self.token) or clock() >= deadline:
                return token
            await changed.wait_async_for(None if timeout is None else deadline - clock())

    async def step_down(self) -> None:
        """Resign, and campaign again at the end of the queue. A standby keeps its position."""
        resigned = self._step_down()
        with self._waiting() as can_wait:
            if resigned and can_wait:
                await resigned.wait_async()

    async def close(self) -> None:
        """Resign or leave the queue. It is idempotent."""
        finished = self._close()
        with self._waiting() as can_wait:
            if can_wait:
                await finished.wait_async()

    async def _follow(self) -> None:
        current_candidate.set(self)
        try:
            while True:
                changed = self._changed
                await self._notify()
                if self._closed:
                    return
                await changed.wait_async()
        except asyncio.CancelledError:
            self._close()
            raise
        finally:
            if self._closed and not self._tether.caller.loop_closed:
                await self._notify()

    async def _notify(self) -> None:
        for token in self._changes():
            try:
                if inspect.isawaitable(result := self._on_change(token)):
                    await result
            except asyncio.CancelledError:
                if self._task.cancelling():  # otherwise the callback has awaited the work that it cancelled
                    if token is None:
                        self._leave_to_expire()
                    raise
            except Exception:
                self._log_callback_failure()

    def _leave_to_expire(self) -> None:
        """The loop's shutdown has cancelled the wait for the work, which may continue on a thread."""
        if self._session is not None and self._session.tokens:
            self._session.left_to_expire = True
            log.warning("keeping %s until its lease expires: on_change was cancelled", self._claim.label)
