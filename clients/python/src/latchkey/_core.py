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
from ._closing import await_settled, await_stop
from ._credentials import Callback, check_credentials
from ._endpoint import parse_endpoints
from ._engine import current_engine
from ._errors import Error, naming
from ._flag import Result
from ._frames import is_running
from ._jobs import note_wait
from ._lifetime import clock
from ._listener import FLUSH_TIMEOUT, Listener, check_listener
from ._native import ThreadSleeper
from ._registry import Registry
from ._release import Releases
from ._request import Hold, LockRequest
from ._session import Session
from ._tether import Closer, Tether
from ._tls import context_source
from ._transport import Settings, Transport

T = TypeVar("T")

DEFAULT_ENDPOINT = "127.0.0.1:2379"
# Seconds for which an exiting process waits for its releases and its candidates' callbacks.
EXIT_TIMEOUT = 2.0


class Closed(Error):
    def __init__(self, message: str = "the client is closed") -> None:
        super().__init__(message)


class Campaign(Protocol):
    """A candidate, as its client sees it."""

    def _end_campaign(self) -> Session | None:
        """Start no further term, and return the latest session. Only the background thread calls it."""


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

    @contextlib.contextmanager
    def _calling(
        self, label: str, function: Callable[[Transport], Coroutine[Any, Any, T]]
    ) -> Iterator[Result[T]]:
        with naming(label), self._core.calling(function) as result:
            yield result

    def _start_close(self, caller: Callable[[], Caller]) -> Result[bool] | None:
        """Return the result of the close, or None if the caller cannot wait for it."""
        self._closed = True
        if (core := self._cores.get(os.getpid())) is None:
            return None
        closer = Closer(caller())
        closed = core.engine.run(lambda: core.close(closer))
        return closed if core.engine.can_be_awaited else None


class Core:
    """A client's sessions and connections in one process. Its coroutines run on the background thread."""

    def __init__(self, settings: Settings) -> None:
        self.engine = current_engine()
        self.transport = Transport(self.engine, settings)
        self._endpoints = settings.endpoints
        self._releases = Releases(self.transport)
        self._registry = Registry[Session](self._close_if_unused)
        # Only the background thread changes these. Other threads read a copy.
        self.sessions = self._registry.sessions
        self._calls: set[asyncio.Task[None]] = set()
        self.candidates: set[Campaign] = set()
        self._closed = False
        _cores.add(weakref.ref(self, _cores.discard))

    @contextlib.contextmanager
    def acquiring(self, claim: Claim, tether: Tether) -> Iterator[Session]:
        """Start a session, and close it if the caller leaves the context by an exception."""
        if isinstance(claim, LockRequest):
            claim.nest_in(self._blocking(claim, tether.caller))
            note_wait(claim.waits_until_release_of, self._endpoints)
        session = Session(self.transport, self._releases, claim, tether, self._registry)
        try:
            self.engine.submit(lambda: self._start(session))
            yield session
        except BaseException:
            session.abort()
            raise

    @contextlib.contextmanager
    def calling(self, function: Callable[[Transport], Coroutine[Any, Any, T]]) -> Iterator[Result[T]]:
        """Run a function on the background thread until the caller leaves the context."""
        result, tasks = Result[T](), []

        def finished(task: asyncio.Task[None]) -> None:
            self._calls.discard(task)
            result.fail(Closed())

        def start() -> None:
            if self._closed:
                return result.fail(Closed())
            tasks.append(self.engine.spawn(result.capture(lambda: function(self.transport))))
            self._calls.add(tasks[0])
            tasks[0].add_done_callback(finished)

        try:
            self.engine.submit(start)
            yield result
        finally:
            if not result.is_set:
                self.engine.submit(lambda: [task.cancel() for task in tasks])

    async def close(self, closer: Closer) -> bool:
        """Tell every holder to stop, and wait for the blocks and releases."""
        self._closed = True
        for task in self._calls:
            task.cancel()
        sessions, deadline = self.sessions.copy(), clock() + self.transport.timeout
        for session in sessions:
            session.client_closed()
        for candidate in self.candidates.copy():
            candidate._end_campaign()
        try:
            return await await_stop(sessions, closer)
        finally:
            await self._releases.close(deadline)
            self._close_if_unused()
            await self.transport.events.flush()

    async def exit(self) -> None:
        """Close the waiters and candidates. Other holders may work until the process is gone."""
        terms = [session for candidate in self.candidates.copy() if (session := candidate._end_campaign())]
        for session in terms:
            session.client_closed()
        for session in self.sessions.difference(terms):
            if not session.tokens:
                session.muted = True
                session.client_closed()
        for session in self.sessions.copy():
            await session.settled.wait_async_for(session.keep_until - clock())
        deadline = clock() + EXIT_TIMEOUT
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EXIT_TIMEOUT):
                await await_settled(terms + [one for one in self.sessions if one.revokes])
        if any(session.in_block for session in terms):
            self.engine.warn(
                "a candidate has not resigned before the exit; its successor waits for the lease"
            )
        await self._releases.close(deadline)
        await self.transport.events.flush()

    def _blocking(self, request: LockRequest, caller: Caller) -> Iterator[Hold]:
        """Yield the caller's locks that nobody else can release. Only the first fetch scans the holders."""
        yield from [
            Hold(held, session.renews)
            for session in self._registry.holders(request.names)
            if isinstance(held := session.claim, LockRequest)
            and session.tether.caller.is_same(caller)
            and any(map(session.renews, request.names))
            and not (session.tether.exit_skipped or session.tether.extended)
            and (
                is_running(session.tether.anchor)
                or (held.client_id == request.client_id and (caller.alone or not session.tether.has_grant))
            )
        ]

    def _start(self, session: Session) -> None:
        self.sessions.add(session)
        if self._closed:
            session.acquired.fail(Closed())
            session.client_closed()
        session.start()

    def _close_if_unused(self) -> None:
        """Renewals may need the transport's threads, and an exiting interpreter may refuse new ones."""
        if self._closed and not self.sessions:
            self.transport.close()


_cores: set[weakref.ref[Core]] = set()


@atexit.register
def _finish_at_exit() -> None:
    """Wait for the minimums that the clients keep, and then briefly for callbacks and releases."""
    cores = [core for reference in _cores.copy() if (core := reference()) and not core.engine.inherited]
    minimums = [session.keep_until for core in cores for session in core.sessions.copy()]
    deadline = max([clock(), *minimums]) + EXIT_TIMEOUT + FLUSH_TIMEOUT
    for finished in [core.engine.run(core.exit) for core in cores]:
        finished.wait(deadline - clock(), ThreadSleeper())
    for engine in {core.engine for core in cores}:
        engine.flush_warnings()
