"""The part of a client that the threaded and the asyncio version share."""

import asyncio
import atexit
import contextlib
import math
import os
import ssl
import weakref
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Protocol, TypeVar

from ._caller import Caller
from ._claim import Claim, check_seconds
from ._credentials import Callback, check_credentials
from ._endpoint import parse_endpoints
from ._engine import current_engine, log
from ._errors import Error
from ._flag import Flag, Result
from ._frames import is_running
from ._lifetime import clock
from ._listener import FLUSH_TIMEOUT, Listener, check_listener
from ._native import ThreadSleeper
from ._request import Hold, LockRequest
from ._session import Session
from ._tether import Tether
from ._tls import context_source
from ._transport import Settings, Transport

T = TypeVar("T")

DEFAULT_ENDPOINT = "127.0.0.1:2379"
# Seconds for which an exiting process waits for its releases.
EXIT_TIMEOUT = 2.0

CLOSED = "the client was closed"


class Closed(Error):
    def __init__(self, message: str = "the client is closed") -> None:
        super().__init__(message)


class Campaign(Protocol):
    """A candidate, as its client sees it."""

    def _close(self) -> Flag:
        """Return a flag that is set after the resignation."""


class BaseClient:
    """Validates the arguments, and keeps the state of each process apart."""

    acquire: Callable[..., Any]
    _asynchronous = False

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str | None = None,
        request_timeout: float = 10.0,
        credentials: Callback | None = None,
        listener: Listener | None = None,
    ) -> None:
        login = check_credentials(user, password, credentials)
        if not 0 < check_seconds("request_timeout", request_timeout) < math.inf:
            raise ValueError("request_timeout must be a positive number of seconds")
        texts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        parsed = parse_endpoints(texts, tls is not None)
        # Loading the system's certificates is slow, so do it only if they are needed.
        source = context_source(tls) if any(endpoint.secure for endpoint in parsed) else None
        self._settings = Settings(parsed, source, login, request_timeout, check_listener(listener))
        self._cores: dict[int, Core] = {}  # by process ID, so that a forked child starts afresh
        self._closed = False

    @property
    def _core(self) -> "Core":
        core = self._cores.get(os.getpid())
        if core is None and not self._closed:
            core = self._cores.setdefault(os.getpid(), Core(self._settings))
        if core is None or self._closed:
            raise Closed
        if core.engine.is_current_thread:
            raise Error("a finalizer that runs on the client's background thread cannot send requests")
        return core

    def _start_close(self, caller: Callable[[], Caller]) -> Flag | None:
        """Return a flag that is set when the client is closed, or None if there is nothing to wait for."""
        self._closed = True
        if (core := self._cores.get(os.getpid())) is None:
            return None
        closed = core.close(caller())
        return None if core.engine.is_current_thread else closed


class Core:
    """A client's sessions and connections in one process. Any thread may call its public methods."""

    def __init__(self, settings: Settings) -> None:
        self.engine = current_engine()
        self.transport = Transport(self.engine, settings)
        # Only the background thread changes these. Other threads read a copy.
        self.sessions: set[Session] = set()
        self._calls: set[asyncio.Task[None]] = set()
        self.candidates: set[Campaign] = set()
        self._closed = False
        _cores.add(weakref.ref(self, _cores.discard))

    @contextlib.contextmanager
    def acquiring(self, claim: Claim, tether: Tether) -> Iterator[Session]:
        """Start a session, and close it if the caller leaves the context by an exception."""
        if isinstance(claim, LockRequest):
            claim.nest_in(self._blocking(claim, tether.caller))
        session = Session(self.transport, claim, tether, self._forget)
        try:
            self.engine.submit(lambda: self._start(session))
            yield session
        except BaseException:
            session.abort("the acquire was interrupted")
            raise

    @contextlib.contextmanager
    def calling(self, function: Callable[[Transport], Coroutine[Any, Any, T]]) -> Iterator[Result[T]]:
        """Run a function on the background thread until the caller leaves the context."""
        result, tasks = Result[T](), []

        async def run() -> None:
            try:
                result.succeed(await function(self.transport))
            except Exception as error:
                result.fail(error)

        def finished(task: asyncio.Task[None]) -> None:
            self._calls.discard(task)
            result.fail(Closed())

        def start() -> None:
            if self._closed:
                return result.fail(Closed())
            tasks.append(self.engine.spawn(run()))
            self._calls.add(tasks[0])
            tasks[0].add_done_callback(finished)

        try:
            self.engine.submit(start)
            yield result
        finally:
            if not result.is_set:
                self.engine.submit(lambda: [task.cancel() for task in tasks])

    def close(self, caller: Caller) -> Flag:
        closed = Flag()
        self.engine.submit(lambda: self.engine.spawn(self._close(caller, closed)))
        return closed

    def _blocking(self, request: LockRequest, caller: Caller) -> Iterator[Hold]:
        """Yield the caller's locks that nobody else can release. Only the first fetch scans the sessions."""
        yield from [
            Hold(held, session.lifetime)
            for session in self.sessions.copy()
            if isinstance(held := session.claim, LockRequest)
            and session.tokens
            and not session.released
            and session.tether.caller.is_same(caller)
            and not set(held.names).isdisjoint(request.names)
            and session.lifetime.remaining()
            and not session.tether.cut
            and (
                is_running(session.tether.anchor)
                or (held.client_id == request.client_id and (caller.alone or not session.tether.has_grant))
            )
        ]

    def _start(self, session: Session) -> None:
        self.sessions.add(session)
        if self._closed:
            session.acquired.fail(Closed())
            session.close(CLOSED)
        session.start()

    def _forget(self, session: Session) -> None:
        self.sessions.discard(session)
        if self._closed and not self.sessions:
            self.transport.close_idle()

    async def _close(self, caller: Caller, closed: Flag) -> None:
        self._closed = True
        try:
            for task in self._calls:
                task.cancel()
            sessions, candidates = self.sessions.copy(), self.candidates.copy()
            resignations = [candidate._close() for candidate in candidates]
            releases: list[Flag] = []
            caller_leads = caller.candidate in candidates
            for session in sessions:
                if not (session.tokens and session.claim.awaits_holder):
                    session.close(CLOSED)
                    releases.append(session.revoked)
                elif not session.tether.of_candidate:
                    session.end(CLOSED)
                    self.engine.spawn(session.resign_after(session.revoking))
                    resignations.append(session.revoked)
                    caller_leads |= session.tether.caller.is_same(caller) and not session.revoking.is_set
            # A leader cannot stop before its own call returns, and two such leaders would await each other.
            for flag in releases if caller_leads else releases + resignations:
                await flag.wait_async()
            await self.transport.close()
        finally:
            closed.set()


_cores: set[weakref.ref[Core]] = set()


@atexit.register
def _release_at_exit() -> None:
    """Release the locks of all clients, except those under which a daemon thread may still be working."""
    closing = []
    cores = [core for reference in _cores.copy() if (core := reference()) and not core.engine.inherited]
    resignations: list[Flag] = []
    for core in cores:
        core.engine.exiting = True
        resignations += [candidate._close() for candidate in core.candidates.copy()]
        for session in core.sessions.copy():
            running = session.tether.caller.on_other_thread
            # A leader resigns after its work has stopped.
            if not ((running or session.tether.of_candidate) and session.tokens and not session.released):
                session.muted = running and not session.tether.of_candidate
                session.close("the process exits")
                closing.append(session)
    for session in closing:
        session.ended.wait(session.keep_until - clock(), ThreadSleeper())
    deadline = clock() + EXIT_TIMEOUT
    for released in resignations + [session.revoked for session in closing]:
        released.wait(deadline - clock(), ThreadSleeper())
    if not all(resigned.is_set for resigned in resignations):
        log.warning("a candidate has not resigned before the exit; its successor waits for the lease")
    for core in cores:
        if core.transport.events.pending:
            with core.calling(lambda transport: transport.events.close()) as flushed:
                flushed.wait(FLUSH_TIMEOUT, ThreadSleeper())
