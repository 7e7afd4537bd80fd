"""HTTP requests with failover and login. Only the background thread sends them."""

import asyncio
import contextlib
import json
import math
import random
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ._attempts import Refused, StaleLogin, Transient
from ._calls import MAX_CALLS, Calls, Rank
from ._clusters import Clusters, Source
from ._connections import Connection, Connections, Use
from ._credentials import Callback, Credentials, Login
from ._crowds import Crowds
from ._endpoint import Endpoint
from ._engine import Engine
from ._errors import Error, PermissionDenied, Unavailable
from ._lifetime import clock, describe_pause
from ._listener import Events, Listener
from ._pacing import MAX_PATIENCE, earlier
from ._renewals import Renewals
from ._responses import ACQUIRE, LOGIN, RENEWALS, Json, Response, is_genuine
from ._timers import Timeout
from ._tls import ContextSource

# Seconds without a response until a login may be repeated, at first. Each costs the server a bcrypt.
LOGIN_INTERVAL = 1.0
# A timeout that fires so many seconds late says nothing about the endpoints.
LATE_TIMEOUT = 1.0


@dataclass(frozen=True)
class Settings:
    """The validated arguments of a client."""

    endpoints: Sequence[Endpoint]
    tls: ContextSource | None
    credentials: Login | Callback | None
    timeout: float
    listener: Listener | None


class Reply(NamedTuple):
    """An HTTP response that may not be Latchkey's."""

    status: int
    body: bytes
    retry_after: bytes
    sent: float
    cluster: str | None


def spread(endpoints: Sequence[Endpoint]) -> list[Endpoint]:
    """Shuffle the endpoints, so that the clients of a fleet neither start nor fail over at the same node."""
    return random.SystemRandom().sample(endpoints, len(endpoints))  # applications seed the global generator


def _common_failure(results: list[Json]) -> Response | None:
    """Return one of the failures of a batch, if each of its renewals has to be retried."""
    if any(result["status"] == 200 for result in results):
        return None
    responses = [Response(result["status"], result["body"], 0) for result in results]
    if not all(response.transient or response.needs_login for response in responses):
        return None
    return max(responses, key=lambda response: (response.needs_login, response.status == 429))


class Transport:
    """Sends idempotent requests to the endpoints. If a request names a `cluster`, no other one serves it."""

    def __init__(self, engine: Engine, settings: Settings) -> None:
        self.engine = engine
        self.timeout = settings.timeout
        self.last_failure = ""
        self._last_code: str | None = None  # the error_code of that failure
        self._failed_at = -math.inf  # its time, by clock()
        self.events = Events(engine, settings.listener)
        # They are called when an endpoint or a connection has turned out to be unresponsive.
        self.on_failover: set[Callable[[], None]] = set()
        self.visits = asyncio.Semaphore(MAX_CALLS // 2)  # for the waiters that borrow a connection
        self.crowds = Crowds()
        endpoints = spread(settings.endpoints)
        self._pools = [Connections(engine, one, settings.tls, self.timeout) for one in endpoints]
        self.endpoints = len(self._pools)
        self.clusters = Clusters(engine, self._pools)
        self.calls = Calls(engine, self.endpoints, self._fail_over)
        self.pacing = self.calls.pacing
        self.renewals = Renewals(
            engine, self.calls, self.attempt, self._renewal_failed, self._renewal_overdue
        )
        self._credentials = (
            None if settings.credentials is None else Credentials(engine, settings.credentials)
        )
        self._token: str | None = None  # all nodes accept it
        self._asked: set[int] = set()  # the endpoints that get it; another may be a foreign service
        self._login: asyncio.Future[asyncio.Task[None]] | None = None  # the first of the open logins to end
        self._login_cluster: str | None = None  # the cluster that those logins are for
        self._login_interval = self._next_login = 0.0

    def close(self) -> None:
        """Free the connections and threads. Releases that are being retried can still send requests."""
        for pool in self._pools:
            pool.close()
        if self._credentials is not None:
            self._credentials.close()
        self.clusters.close()
        self.events.close()

    async def call(
        self, path: str, body: Json, rank: Rank = Rank.STEP, cluster: str | None = None, how: Use = Use.ANY
    ) -> Response:
        """Return the first definite response of any endpoint, or raise Unavailable after the timeout.

        The initial request of an operation has nothing to lose, so it does not wait for a new password.
        """

        async def send(endpoint: int, use: Use) -> Response:
            try:
                return await self.attempt(endpoint, path, body, use | how, cluster)
            except StaleLogin as error:
                if rank is Rank.INITIAL:
                    raise error.denial from None
                raise

        with self.time_limit(self.timeout):
            return await self.calls.run(send, rank, None, self.timeout)

    async def fetch(self, path: str, body: Json, rank: Rank = Rank.STEP, cluster: str | None = None) -> Json:
        """Like call, but return the body of a successful response and raise RequestError for any other."""
        return (await self.call(path, body, rank, cluster)).success()

    async def await_turn(self) -> None:
        """Wait like an initial request, so that a burst of acquires on idle sessions yields to releases."""
        if self.calls.congested:
            with self.time_limit(self.timeout):
                await self.calls.await_turn()

    @contextlib.contextmanager
    def time_limit(self, seconds: float) -> Iterator[None]:
        """End the context with Unavailable after so many seconds."""
        began = clock()
        try:
            with Timeout(self.engine.timers, seconds):
                yield
        except TimeoutError:
            raise self.unavailable(seconds, began) from None

    def _renewal_failed(self, error: Transient) -> None:
        self.report_renewal(Unavailable(str(error))._with_code(error.code))

    def _renewal_overdue(self, limit: float, began: float) -> None:
        self.report_renewal(self.unavailable(limit, began))

    def report_renewal(self, error: Error) -> None:
        self.events.emit(lambda listener: listener.renewal_failed(error))

    def _fail_over(self, old: int, before: float) -> None:
        self._pools[old].close_idle(before)  # they may have died as well
        for notify in self.on_failover:
            notify()
        if self.calls.preferred != old:
            url = self._pools[self.calls.preferred].url
            self.events.emit(lambda listener: listener.failover(url))

    def record_failure(self, text: str, code: str | None) -> None:
        self.last_failure, self._last_code, self._failed_at = text, code, clock()

    def failure_since(self, began: float) -> tuple[str, str | None]:
        """Return the text and code of the last failure, unless it predates a time by clock()."""
        return (self.last_failure, self._last_code) if self._failed_at >= began else ("no response", None)

    def unavailable(self, seconds: float, began: float) -> Unavailable:
        if (late := clock() - began - seconds) > LATE_TIMEOUT:
            return Unavailable(f"the request was not completed within {seconds:g} s: {describe_pause(late)}")
        failure, code = self.failure_since(began)
        message = f"no endpoint completed the request within {seconds:g} s; last failure: {failure}"
        return Unavailable(message)._with_code(code)

    @contextlib.asynccontextmanager
    async def stream(self, path: str, body: Json) -> AsyncIterator[tuple[int, Connection]]:
        """Send one attempt of a request whose response is a stream. It fails with OSError."""
        pool, token = self._pools[self.calls.preferred], self._token_for(self.calls.preferred)
        self.engine.descriptors.blocking += 1
        try:
            with await pool.borrow(Use.FRESH) as connection:
                yield await connection.send(path, json.dumps(body).encode(), token, None), connection
        finally:
            self.engine.descriptors.blocking -= 1

    async def attempt(self, endpoint: int, path: str, body: Json, use: Use, cluster: str | None) -> Response:
        """Send a request to one endpoint, and log in if necessary. Raise Transient if a retry may succeed."""
        token = self._token_for(endpoint)
        response = await self._post(endpoint, path, body, token, use, cluster)
        if self._credentials is None or not response.needs_login:
            return response
        self._asked.add(endpoint)
        if self._token == token:
            login = self._join_login(endpoint, self._credentials, cluster or response.cluster)
            (await asyncio.shield(login)).result()
        response = await self._post(endpoint, path, body, self._token, use & ~Use.FRESH, cluster)
        if response.needs_login:  # users or roles have changed again
            raise self._transient(endpoint, response.message)
        return response

    def _token_for(self, endpoint: int) -> str | None:
        return self._token if endpoint in self._asked else None

    def _join_login(
        self, endpoint: int, credentials: Credentials, cluster: str | None
    ) -> asyncio.Future[asyncio.Task[None]]:
        """Concurrent requests share their logins, which outlive an attempt that is cancelled."""
        if self._login is None or self._login.done() or self._login_cluster != cluster:
            self._login, self._login_cluster = self.engine.loop.create_future(), cluster
            self._login_interval, self._next_login = LOGIN_INTERVAL, 0.0
        shared = self._login
        if clock() >= self._next_login:
            self._next_login = max(clock(), credentials.retry_at) + earlier(self._login_interval)
            self._login_interval = min(2 * self._login_interval, MAX_PATIENCE)
            login = self.engine.spawn(self._log_in(endpoint, credentials, cluster))
            login.add_done_callback(lambda _: None if shared.done() else shared.set_result(login))
        return shared

    async def _log_in(self, endpoint: int, credentials: Credentials, cluster: str | None) -> None:
        try:
            async with asyncio.timeout(self.timeout):
                login, current = await credentials.get()
                body = {"name": login[0], "password": login[1]}
                response = await self._post(endpoint, LOGIN, body, None, Use.VITAL, cluster)
        except TimeoutError:
            raise self._transient(endpoint, "the login timed out") from None
        except Error as error:
            raise self._transient(endpoint, str(error)) from None
        if response.status == 200:
            credentials.accepted(login)
            self._token = response.body["token"]
            return
        failure = self._transient(endpoint, response.message)
        if "authentication failed" in response.message:
            credentials.rejected(login)
            if current:
                denial = PermissionDenied(response.message, response.status)
                denial._transient = credentials.have_worked
                raise StaleLogin(denial) if credentials.can_change else denial
        raise failure

    async def _post(
        self, endpoint: int, path: str, body: Json, token: str | None, use: Use, cluster: str | None
    ) -> Response:
        sent, pool = clock(), self._pools[endpoint]
        try:
            with await pool.borrow(use) as connection:
                status = await connection.send(path, json.dumps(body).encode(), token, cluster)
                raw, named = await connection.read_all(), connection.cluster
                if named is not None:
                    self.clusters.record(Source(endpoint, connection.address), named)
                if cluster is not None and named not in (None, cluster):
                    text = f"it belongs to cluster {named}, and the session to cluster {cluster}"
                    raise self._transient(endpoint, text, code="wrong_cluster")
                try:
                    return self._decode(
                        endpoint, path, body, Reply(status, raw, connection.retry_after, sent, named)
                    )
                except Refused as error:
                    # Any other failure closes the connection, so that a retry can reach another address.
                    refusal = error
        except OSError as error:
            raise self._transient(endpoint, f"{type(error).__name__}: {error}") from error
        raise refusal

    def _decode(self, endpoint: int, path: str, body: Json, reply: Reply) -> Response:
        status, raw, retry_after, sent, cluster = reply
        try:
            decoded = json.loads(raw)
        except (ValueError, RecursionError):
            decoded = None
        if status == 200 and isinstance(decoded, dict) and is_genuine(path, body, status, decoded):
            if path != RENEWALS or not (failure := _common_failure(decoded["results"])):
                return Response(status, decoded, sent, cluster)
            # The cause is probably the node or the login, so the batch fails as a whole.
            status, decoded = failure.status, failure.body
        summary = f"HTTP status {status}: {raw[:200].decode(errors='replace')!r}"
        if status == 413 and path == ACQUIRE and "candidate_value" in body:
            # Also from a proxy, or the candidate would retry forever.
            return Response(status, {"error": f"the election's value is too large: {summary}"}, sent)
        refusal = retry_after if status == 429 else None
        if not isinstance(decoded, dict):
            raise self._transient(endpoint, summary, refusal)
        response = Response(status, decoded, sent, cluster)
        if response.too_large:  # final, even with the status of an overload
            return response
        if response.transient:
            raise self._transient(endpoint, response.message, refusal, response.code)
        if not is_genuine(path, body, status, decoded):
            raise self._transient(
                endpoint, f"not a Latchkey response to {path}: {summary}", code=response.code
            )
        return response

    def _transient(
        self, endpoint: int, text: str, retry_after: bytes | None = None, code: str | None = None
    ) -> Transient:
        text = f"{self._pools[endpoint].url}: {text}"
        self.record_failure(text, code)
        error = Transient(text) if retry_after is None else Refused(text, retry_after)
        error.code = code
        return error
