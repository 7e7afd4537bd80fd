"""An election that runs in the background."""

import asyncio
import copy
import inspect
import math
import weakref
from collections.abc import Callable, Iterator
from typing import Self

from ._caller import Caller
from ._closing import await_stop
from ._core import Core
from ._election import CAMPAIGN_PAUSE, Candidacy, campaign_pause, is_transient
from ._engine import log
from ._errors import Error, naming
from ._flag import Flag, Result
from ._lifetime import clock
from ._reasons import LOOP_ENDED, LOSSES, RESIGNING
from ._session import Session, until_check
from ._tether import CallbackTether, Closer, Tether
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
        self._tether = Tether(caller) if on_change is None else CallbackTether(caller)
        self._tether.grant = weakref.ref(self)  # the program reads the token from the candidate
        self._session: Session | None = None
        self._closed = False
        self._changed = Flag()  # replaced at each change; read it before the state
        self._announced: int | None = None  # the argument of the latest callback
        self._stopped = Flag()  # set when the callback has handled the end of the latest term
        self._stopped.set()
        self._orphaned = False  # whether its event loop has shut down, so that no callback ends the work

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
                pause = CAMPAIGN_PAUSE
                try:
                    with naming(self._claim.label):
                        await self._serve_term()
                except Exception as error:
                    self._handle(error)
                    pause = campaign_pause(error)
                if not self._closed:
                    await asyncio.sleep(pause)
        finally:
            self._core.candidates.discard(self)

    async def _serve_term(self) -> None:
        with self._core.acquiring(self._claim, self._tether) as session:
            self._session = session
            await self._await(session.acquired)
            session.acquired.get()
        self._publish()
        await self._await(session.ended)
        self._publish()
        if self._tether.is_block:
            await self._await(self._stopped)
        if self._orphaned:
            session.leave_to_expire(LOOP_ENDED)
        elif self._tether.is_block or session.reason in LOSSES:
            session.release()
        if session.reason in LOSSES:
            raise session.lost()

    async def _await(self, flag: Flag) -> None:
        while not flag.is_set:
            await flag.wait_async_for(until_check())
            if self._tether.caller.loop_closed:
                self._orphan()
                self._stopped.set()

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

    def _step_down(self, caller: Caller) -> Result[bool] | None:
        """Return the result of the resignation, or None if there is nothing to wait for."""
        session, closer = self._session, Closer(caller)
        if (
            session is None
            or not session.tokens
            or (not session.lifetime.remaining() and session.reason in LOSSES)
        ):
            return None
        self._resign(session)
        resigned = self._engine.run(lambda: await_stop([session], closer))
        return resigned if self._engine.can_be_awaited else None

    def _close(self, caller: Caller) -> Result[bool] | None:
        """Like `_step_down`, for good."""
        closer = Closer(caller)

        async def close() -> bool:
            if session := self._end_campaign():
                self._resign(session)
                return await await_stop([session], closer)
            return True

        self._closed = True
        closed = self._engine.run(close)
        return closed if self._engine.can_be_awaited else None

    def _resign(self, session: Session) -> None:
        if self._tether.is_block:
            session.stop(RESIGNING)
        else:
            session.release()

    def _end_campaign(self) -> Session | None:
        self._closed = True
        self._publish()
        return self._session

    def _orphan(self) -> None:
        """Stop campaigning without a resignation, because the work may continue on a thread."""

        def stop() -> None:
            if session := self._end_campaign():
                session.stop(LOOP_ENDED)

        if not self._orphaned:
            self._orphaned = self._closed = True
            self._engine.submit(stop)

    def _check_open(self) -> None:
        if self._engine.inherited:
            raise Error("a child does not inherit a candidate across fork(); call elect in the child")
        if self._closed:
            raise copy.copy(self.error) or Error(CLOSED)._naming(self._claim.label)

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

    def step_down(self) -> bool:
        """Resign, and campaign again at the end of the queue. A waiting candidate keeps its position.

        The resignation waits for `on_change(None)` to return. So does this call, unless the callback makes
        it. After one TTL it returns False, and the candidate resigns whenever the callback returns.
        """
        resigned = self._step_down(Caller())
        return resigned is None or resigned.get()

    def close(self) -> bool:
        """Resign or leave the queue, even if the client is closed. It waits like `step_down`."""
        closed = self._close(Caller())
        return closed is None or closed.get()

    def _publish(self) -> None:
        if self._workers is not None:
            if not self._queued:
                self._queued = True
                self._workers.submit(self._notify)
            if self._closed:
                self._workers.close()
        super()._publish()

    def _notify(self) -> None:
        self._tether.enter()
        self._queued = False
        for token in self._changes():
            try:
                self._on_change(token)
            except BaseException:
                self._log_callback_failure()


class AsyncCandidate(BaseCandidate):
    """The result of `AsyncClient.elect`. If its event loop shuts down, its lease is left to expire."""

    def __init__(self, core: Core, claim: Candidacy, on_change: OnChange | None) -> None:
        super().__init__(core, claim, on_change, Caller())
        self._task = asyncio.get_running_loop().create_task(self._follow())
        self._tether.caller = Caller(self._task)
        self._task.add_done_callback(self._on_follow_done)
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

    async def step_down(self) -> bool:
        """See `Candidate.step_down`."""
        resigned = self._step_down(Caller.of_task())
        return resigned is None or await resigned.get_async()

    async def close(self) -> bool:
        """See `Candidate.close`."""
        closed = self._close(Caller.of_task())
        return closed is None or await closed.get_async()

    async def _follow(self) -> None:
        self._tether.enter()
        try:
            while True:
                changed = self._changed
                await self._notify()
                if self._closed:
                    return
                await changed.wait_async()
        except BaseException:
            self._orphan()
            raise
        finally:
            if not self._tether.caller.loop_closed:
                await self._notify()

    def _on_follow_done(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():  # perhaps before its first step
            self._orphan()
        self._stopped.set()

    async def _notify(self) -> None:
        for token in self._changes():
            try:
                if inspect.isawaitable(result := self._on_change(token)):
                    await result
            except asyncio.CancelledError:
                if self._task.cancelling():  # otherwise the callback has awaited the work that it cancelled
                    self._orphan()
                    raise
            except Exception:
                self._log_callback_failure()
            if self._closed and self._task.cancelling():  # the callback has suppressed the cancellation
                self._orphan()
