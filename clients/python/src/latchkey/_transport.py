"""HTTP requests with failover, hedging and login. Only the background thread sends them."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ._attempts import MAX_RETRY_PAUSE, Attempts, Refused, Transient
from ._connections import Connection, Connections, Use
from ._endpoint import Endpoint
from ._engine import Engine
from ._errors import PermissionDenied, Unavailable
from ._lifetime import clock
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


@dataclass(frozen=True)
class Settings:
    """The validated arguments of a client."""

    endpoints: Sequence[Endpoint]
    tls: ContextSource | None
    credentials: Json | None
    timeout: float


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
        self._credentials = settings.credentials
        self._tokens: dict[int, str] = {}
        self._logins: dict[int, tuple[asyncio.Task[None], float]] = {}  # the latest, and its start

    def close_idle(self) -> None:
        for pool in self._pools:
            pool.close_idle()

    async def call(self, path: str, body: Json, use: Use = Use.ANY) -> Response:
        """Return the first definite response of any endpoint, or raise Unavailable after the timeout.

        A frozen node returns no error, so an unanswered request is repeated at the next endpoint.
        """
        try:
            async with asyncio.timeout(self.timeout):
                return await self._calls.run(
                    lambda: self._hedge(path, body, MAX_HEDGE_DELAY, use), self.timeout
                )
        except TimeoutError:
            raise self.unavailable(self.timeout) from None

    async def fetch(self, path: str, body: Json, use: Use = Use.ANY) -> Json:
        """Like call, but return the body of a successful response and raise RequestError for any other."""
        return (await self.call(path, body, use)).success()

    async def renew(self, path: str, body: Json, ttl: float, holding: bool) -> Response:
        """Like call, but without a timeout. A holder is never queued behind calls or waiters."""
        max_delay = min(ttl / RENEWAL_ATTEMPTS_PER_TTL, MAX_HEDGE_DELAY)
        use = Use.VITAL if holding else Use.ANY

        async def renewal() -> Response:
            return await self._renewals[holding].run(
                lambda: self._hedge(path, body, max_delay, use, renewal=True), ttl / 4
            )

        if not holding:
            return await renewal()
        return await self._probes.run(renewal(), lambda count: self._probe(path, body, count), ttl)

    async def _probe(self, path: str, body: Json, count: int) -> Response:
        # The preferred node may be frozen, and no request in a slot may be able to find that out.
        endpoint = (self.preferred + count) % len(self._pools)
        response = await self.attempt(endpoint, path, body, Use.VITAL)
        if endpoint != self.preferred:
            self._fail_over(endpoint)
        self._probes.observe(clock() - response.sent)
        return response

    def _first_turn(self) -> float:
        return FIRST_TURN + FIRST_TURN_ROUND_TRIPS * self.round_trip

    async def _hedge(
        self, path: str, body: Json, max_delay: float, use: Use, renewal: bool = False
    ) -> Response:
        endpoint, delay = self.preferred, min(HEDGE_DELAY, max_delay)
        with Attempts(self.engine, min(MAX_RETRY_PAUSE, max_delay), renewal) as attempts:
            first = attempts.start(endpoint, self.attempt(endpoint, path, body, use))
            while not (won := await attempts.result(delay)):
                if not attempts.failed:
                    delay, use = min(delay * 1.5, max_delay), use | Use.FRESH
                endpoint = (endpoint + 1) % len(self._pools)
                attempts.start(endpoint, self.attempt(endpoint, path, body, use))
            if won[0] != self.preferred or not first.done():
                self._fail_over(won[0])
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

    def unavailable(self, seconds: float) -> Unavailable:
        return Unavailable(
            f"no endpoint completed the request within {seconds:g} s; last failure: {self.last_failure}"
        )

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
                self._logins[endpoint] = login, clock()
            await asyncio.shield(login)
        response = await self._post(endpoint, path, body, self._tokens[endpoint], use)
        if response.needs_login:  # users or roles have changed again
            raise self._transient(endpoint, response.message)
        return response

    async def _log_in(self, endpoint: int, credentials: Json) -> None:
        try:
            async with asyncio.timeout(self.timeout):
                response = await self._post(endpoint, LOGIN, credentials, None, Use.VITAL | Use.FRESH)
        except TimeoutError:
            raise self._transient(endpoint, "the login timed out") from None
        if "authentication failed" in response.message:
            raise PermissionDenied(response.message, response.status)
        if response.status != 200:
            raise self._transient(endpoint, response.message)
        self._tokens[endpoint] = response.body["token"]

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
            raise self._transient(endpoint, response.message, refusal)
        if not is_genuine(path, body, status, decoded):
            raise self._transient(endpoint, f"not a Latchkey response to {path}: {summary}")
        return response

    def _transient(self, endpoint: int, text: str, retry_after: bytes | None = None) -> Transient:
        self.last_failure = f"{self._pools[endpoint].url}: {text}"
        return (
            Transient(self.last_failure) if retry_after is None else Refused(self.last_failure, retry_after)
        )
