"""HTTP requests with failover, hedging and login. Only the background thread sends them."""

import asyncio
import contextlib
import functools
import json
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._attempts import MAX_RETRY_PAUSE, Attempts, Refused, StaleLogin, Transient
from ._connections import Connection, Connections, Use
from ._credentials import Callback, Credentials, Login
from ._endpoint import Endpoint
from ._engine import Engine
from ._errors import Error, PermissionDenied, Unavailable
from ._lifetime import clock
from ._listener import Events, Listener
from ._probes import Probes
from ._responses import LOGIN, Json, Response, is_genuine
from ._slots import Slots
from ._tls import ContextSource

# Seconds without a response until a request is repeated at the next endpoint: at first, and at most.
HEDGE_DELAY = 0.25
MAX_HEDGE_DELAY = 2.0
# A renewal is repeated at least so often per TTL, so that it gets through soon after an outage.
RENEWAL_ATTEMPTS_PER_TTL = 20
# The calls in flight, and likewise the renewals of holders. Waiters get half as many. Without a limit, a
# burst would delay its own responses and trigger hedging, which adds more load.
MAX_CALLS = 16
# A request counts as stalled after so many seconds and round trips, which leaves time for one repetition.
FIRST_TURN = 0.5
FIRST_TURN_ROUND_TRIPS = 3
# Seconds without a response until a login is repeated. Hashing the password is expensive for the server.
LOGIN_INTERVAL = 1.0

# Sends one attempt of a request to an endpoint.
Send = Callable[[int, Use], Coroutine[Any, Any, Response]]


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


class Transport:
    """Sends idempotent requests to the endpoints of one cluster."""

    def __init__(self, engine: Engine, settings: Settings) -> None:
        self.engine = engine
        self.timeout = settings.timeout
        self.last_failure = "no response"
        self._last_code: str | None = None  # the error_code of that failure
        self.events = Events(engine, settings.listener)
        self._reported = 0  # the endpoint that the listener knows to be in use
        self.preferred = 0  # the endpoint that gets the first attempt
        # They are called when an endpoint or a connection has turned out to be unresponsive.
        self.on_failover: set[Callable[[], None]] = set()
        self.visits = asyncio.Semaphore(MAX_CALLS // 2)  # for the waiters that borrow a connection
        self.round_trip = 0.0  # the seconds that the last call or renewal took
        self._pools = [Connections(engine, one, settings.tls, self.timeout) for one in settings.endpoints]
        self._calls = Slots(engine, MAX_CALLS, self._first_turn)
        self._renewals = {
            True: Slots(engine, MAX_CALLS, self._first_turn),
            False: Slots(engine, MAX_CALLS // 2, self._first_turn),
        }
        self._probes = Probes(engine, self._renewals[True].crowded)
        self._credentials = (
            None if settings.credentials is None else Credentials(engine, settings.credentials)
        )
        self._tokens: dict[int, str] = {}
        self._logins: dict[int, tuple[asyncio.Task[None], float]] = {}  # the latest, and its start

    def close_idle(self) -> None:
        for pool in self._pools:
            pool.close_idle()

    async def close(self) -> None:
        """Free the connections and threads. Releases that are being retried can still send requests."""
        self.close_idle()
        if self._credentials is not None:
            self._credentials.close()
        await self.events.close()

    async def call(self, path: str, body: Json, use: Use = Use.ANY, initial: bool = False) -> Response:
        """Return the first definite response of any endpoint, or raise Unavailable after the timeout.

        A frozen node returns no error, so an unanswered request is repeated at the next endpoint.
        The `initial` request of an operation has nothing to lose, so it does not wait for a new password.
        """

        async def send(endpoint: int, use: Use) -> Response:
            try:
                return await self.attempt(endpoint, path, body, use)
            except StaleLogin as error:
                if initial:
                    raise error.denial from None
                raise

        try:
            async with asyncio.timeout(self.timeout):
                return await self._calls.run(lambda: self._hedge(send, MAX_HEDGE_DELAY, use), self.timeout)
        except TimeoutError:
            raise self.unavailable(self.timeout) from None

    async def fetch(self, path: str, body: Json, use: Use = Use.ANY, initial: bool = False) -> Json:
        """Like call, but return the body of a successful response and raise RequestError for any other."""
        return (await self.call(path, body, use, initial)).success()

    async def renew(self, path: str, body: Json, ttl: float, holding: bool) -> Response:
        """Like call, but without a timeout. A holder is never queued behind calls or waiters."""
        max_delay = min(ttl / RENEWAL_ATTEMPTS_PER_TTL, MAX_HEDGE_DELAY)
        use = Use.VITAL if holding else Use.ANY

        async def send(endpoint: int, use: Use) -> Response:
            try:
                return await self.attempt(endpoint, path, body, use)
            except Transient as error:
                self.report_renewal(Unavailable(str(error))._with_code(error.code))
                raise

        async def renewal() -> Response:
            return await self._renewals[holding].run(
                lambda: self._hedge(send, max_delay, use, renewal=True), ttl / 4
            )

        # The attempts at a frozen node never fail.
        overdue = self.engine.loop.call_later(ttl / 4, lambda: self.report_renewal(self.unavailable(ttl / 4)))
        try:
            if not holding:
                return await renewal()
            return await self._probes.run(renewal(), functools.partial(self._probe, send), ttl)
        finally:
            overdue.cancel()

    def report_renewal(self, error: Error) -> None:
        self.events.emit(lambda listener: listener.renewal_failed(error))

    async def _probe(self, send: Send, count: int) -> Response:
        # The preferred node may be frozen, and no request in a slot may be able to find that out.
        endpoint = (self.preferred + count) % len(self._pools)
        response = await send(endpoint, Use.VITAL)
        if endpoint != self.preferred:
            self._fail_over(endpoint)
        self._report_endpoint(endpoint)
        self._probes.observe(clock() - response.sent)
        return response

    def _first_turn(self) -> float:
        return FIRST_TURN + FIRST_TURN_ROUND_TRIPS * self.round_trip

    async def _hedge(self, send: Send, max_delay: float, use: Use, renewal: bool = False) -> Response:
        endpoint, delay = self.preferred, min(HEDGE_DELAY, max_delay)
        with Attempts(self.engine, min(MAX_RETRY_PAUSE, max_delay), renewal) as attempts:
            first = attempts.start(endpoint, send(endpoint, use))
            while not (won := await attempts.result(delay)):
                if not attempts.failed:
                    delay, use = min(delay * 1.5, max_delay), use | Use.FRESH
                endpoint = (endpoint + 1) % len(self._pools)
                attempts.start(endpoint, send(endpoint, use))
            if won[0] != self.preferred or not first.done():
                self._fail_over(won[0])
            self._report_endpoint(won[0])
            self.round_trip = clock() - won[1].sent
            self._probes.observe(self.round_trip)
            return won[1]

    def skip(self, endpoint: int) -> None:
        """Prefer the endpoint after one that has failed."""
        if endpoint == self.preferred:
            self.preferred = (endpoint + 1) % len(self._pools)

    def _fail_over(self, endpoint: int) -> None:
        self.preferred = endpoint
        for listener in self.on_failover:
            listener()

    def _report_endpoint(self, endpoint: int) -> None:
        """Report a failover only after a response, because an outage moves the preference in circles."""
        if endpoint != self._reported:
            self._reported, url = endpoint, self._pools[endpoint].url
            self.events.emit(lambda listener: listener.failover(url))

    def record_failure(self, text: str, code: str | None) -> None:
        self.last_failure, self._last_code = text, code

    def unavailable(self, seconds: float) -> Unavailable:
        return Unavailable(
            f"no endpoint completed the request within {seconds:g} s; last failure: {self.last_failure}"
        )._with_code(self._last_code)

    @contextlib.asynccontextmanager
    async def stream(self, path: str, body: Json) -> AsyncIterator[tuple[int, Connection]]:
        """Send one attempt of a request whose response is a stream. It fails with OSError."""
        pool, token = self._pools[self.preferred], self._tokens.get(self.preferred)
        self.engine.descriptors.blocking += 1
        try:
            async with pool.request(path, json.dumps(body).encode(), token, Use.FRESH) as response:
                yield response
        finally:
            self.engine.descriptors.blocking -= 1

    async def attempt(self, endpoint: int, path: str, body: Json, use: Use) -> Response:
        """Send a request to one endpoint, and log in if necessary. Raise Transient if a retry may succeed."""
        token = self._tokens.get(endpoint)
        response = await self._post(endpoint, path, body, token, use)
        if not response.needs_login or self._credentials is None:
            return response
        if self._tokens.get(endpoint) == token:
            # Concurrent requests share one login, which outlives an attempt that loses the race.
            login, started = self._logins.get(endpoint, (None, 0.0))
            if login is None or login.done() or clock() > started + LOGIN_INTERVAL:
                login = self.engine.spawn(self._log_in(endpoint, self._credentials))
                self._logins[endpoint] = login, max(clock(), self._credentials.retry_at)
            await asyncio.wait([login])
            login.result()
        response = await self._post(endpoint, path, body, self._tokens[endpoint], use)
        if response.needs_login:  # users or roles have changed again
            raise self._transient(endpoint, response.message)
        return response

    async def _log_in(self, endpoint: int, credentials: Credentials) -> None:
        try:
            async with asyncio.timeout(self.timeout):
                login, current = await credentials.get()
                body = {"name": login[0], "password": login[1]}
                response = await self._post(endpoint, LOGIN, body, None, Use.VITAL | Use.FRESH)
        except TimeoutError:
            raise self._transient(endpoint, "the login timed out") from None
        except Error as error:
            raise self._transient(endpoint, str(error)) from None
        if response.status == 200:
            credentials.accepted()
            self._tokens[endpoint] = response.body["token"]
            return
        failure = self._transient(endpoint, response.message)
        if "authentication failed" in response.message:
            credentials.rejected(login)
            if current:
                denial = PermissionDenied(response.message, response.status)
                raise StaleLogin(denial) if credentials.can_change else denial
        raise failure

    async def _post(self, endpoint: int, path: str, body: Json, token: str | None, use: Use) -> Response:
        sent, pool = clock(), self._pools[endpoint]
        try:
            async with pool.request(path, json.dumps(body).encode(), token, use) as (status, connection):
                raw = await connection.read_all()
                try:
                    return self._decode(
                        endpoint, path, body, Reply(status, raw, connection.retry_after, sent)
                    )
                except Refused as error:
                    # Any other failure closes the connection, so that a retry can reach another address.
                    refusal = error
        except OSError as error:
            raise self._transient(endpoint, f"{type(error).__name__}: {error}") from error
        raise refusal

    def _decode(self, endpoint: int, path: str, body: Json, reply: Reply) -> Response:
        status, raw, retry_after, sent = reply
        try:
            decoded = json.loads(raw)
        except (ValueError, RecursionError):
            decoded = None
        summary = f"HTTP status {status}: {raw[:200].decode(errors='replace')!r}"
        refusal = retry_after if status == 429 else None
        if not isinstance(decoded, dict):
            raise self._transient(endpoint, summary, refusal)
        response = Response(status, decoded, sent)
        if response.too_large or response.quota_full:  # final, even with the status of an overload
            return response
        if status in (429, 500, 502, 503, 504) or "not supported for learner" in response.message:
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
