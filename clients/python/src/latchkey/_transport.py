"""HTTP requests with failover, hedging and login."""

import asyncio
import random
import ssl
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

import httpx

from ._connections import Connections
from ._errors import PermissionDenied, RequestError, Unavailable
from ._lifetime import clock

Json = dict[str, Any]
T = TypeVar("T")

# Seconds without a response until a request is repeated at the next endpoint: at first, and at most.
HEDGE_DELAY = 0.25
MAX_HEDGE_DELAY = 2.0
# Seconds between a failed attempt and the next: at first, and at most.
RETRY_PAUSE = 0.02
MAX_RETRY_PAUSE = 0.25
# The calls in flight, and likewise the renewals. Without a limit, a burst would delay its own responses
# and trigger hedging, which adds more load.
MAX_CALLS = 16
# The attempts that one request has in flight. A further one replaces the oldest.
MAX_ATTEMPTS = 6
# Seconds until a blocking request is repeated. The attempts overlap, so the waiter keeps its queue
# position if a connection is dropped silently or by a proxy's idle timeout.
REFRESH_INTERVAL = 20.0


@dataclass(frozen=True)
class Response:
    status: int
    body: Json
    sent: float  # by clock(), before the attempt was sent

    @property
    def message(self) -> str:
        return str(self.body.get("error") or self.body.get("message") or f"HTTP status {self.status}")

    @property
    def denied(self) -> bool:
        return self.status == 401 or self.message == "etcdserver: permission denied"

    def error(self) -> RequestError:
        return (PermissionDenied if self.denied else RequestError)(self.message, self.status)


class _Transient(Exception):
    """An attempt failed, and another may succeed."""


def _base_url(endpoint: str, secure: bool) -> str:
    text = endpoint.strip()
    if "://" not in text:
        text = ("https://" if secure else "http://") + text
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        raise ValueError(f"invalid endpoint {endpoint!r}: {error}") from None
    if url.userinfo:
        raise ValueError("an endpoint must not contain credentials; pass user and password")
    if url.scheme not in ("http", "https") or not url.host or (url.port or 0) > 65535:
        raise ValueError(f"invalid endpoint {endpoint!r}: use HOST:PORT or an http or https URL")
    if secure and url.scheme == "http":
        raise ValueError(f"endpoint {endpoint!r} does not use TLS, but tls is set")
    return text.rstrip("/")


class Transport:
    """Sends requests that are safe to repeat to the endpoints of one cluster."""

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: ssl.SSLContext | None,
        credentials: Json | None,
        timeout: float,
    ) -> None:
        urls = [_base_url(endpoint, tls is not None) for endpoint in endpoints]
        if not urls:
            raise ValueError("at least one endpoint is required")
        if tls is None:  # loading the system's certificates is slow, so do it only if they are needed
            secure = any(url.lower().startswith("https:") for url in urls)
            tls = ssl.create_default_context() if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._endpoints = [Connections(url, tls, timeout) for url in urls]
        self._calls = asyncio.Semaphore(MAX_CALLS)
        self._renewals = asyncio.Semaphore(MAX_CALLS)
        self._credentials = credentials
        self.timeout = timeout
        self.last_failure = "no response"
        self._preferred = 0  # the endpoint that gets the first attempt
        self._waiters: set[asyncio.Event] = set()  # set when _preferred changes
        self._tokens: dict[int, str] = {}
        self._logins: dict[int, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that ends with the transport at the latest, and whose result may be ignored."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()

    async def close(self) -> None:
        # httpx can swallow a cancellation that arrives while it connects.
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks, timeout=0.1)
        for endpoint in self._endpoints:
            await endpoint.close()

    async def call(self, path: str, body: Json) -> Response:
        """Return the first definite response of any endpoint, or raise Unavailable after the timeout.

        A frozen node returns no error, so an unanswered request is repeated at the next endpoint.
        """
        try:
            async with asyncio.timeout(self.timeout), self._calls:
                return await self._hedge(path, body, HEDGE_DELAY)
        except TimeoutError:
            raise self.unavailable(self.timeout) from None

    async def renew(self, path: str, body: Json, ttl: float) -> Response:
        """Like call, but without a timeout, and never queued behind other calls."""
        async with self._renewals:
            return await self._hedge(path, body, min(HEDGE_DELAY, ttl / 10))

    async def _hedge(self, path: str, body: Json, hedge_delay: float) -> Response:
        endpoint = self._preferred
        with _Attempts(self, path) as attempts:
            while True:
                attempts.start(endpoint, body)
                if won := await attempts.result(hedge_delay):
                    self._prefer(won[0])
                    return won[1]
                if not attempts.failed:
                    hedge_delay = min(hedge_delay * 1.5, MAX_HEDGE_DELAY)
                endpoint = (endpoint + 1) % len(self._endpoints)

    async def wait(self, path: str, body: Callable[[], Json]) -> Response:
        """Send a request that blocks at the server, until it has a definite response.

        Silence is normal here. The request therefore follows other calls, such as renewals, when they
        move to another endpoint.
        """
        refresh_at = 0.0
        with _Attempts(self, path) as attempts:
            self._waiters.add(attempts.wake)
            try:
                while True:
                    if refresh := clock() >= refresh_at:
                        attempts.keep_newest(1)
                    if refresh or not attempts.in_flight(self._preferred):
                        attempts.start(self._preferred, body())
                        refresh_at = clock() + REFRESH_INTERVAL
                    if won := await attempts.result(refresh_at - clock()):
                        return won[1]
                    if self._preferred in attempts.failed and not attempts.in_flight(self._preferred):
                        self._prefer((self._preferred + 1) % len(self._endpoints))
            finally:
                self._waiters.discard(attempts.wake)

    def unavailable(self, seconds: float) -> Unavailable:
        return Unavailable(
            f"no endpoint completed the request within {seconds:g} s; last failure: {self.last_failure}"
        )

    def _prefer(self, endpoint: int) -> None:
        if endpoint != self._preferred:
            self._preferred = endpoint
            for waiter in self._waiters:
                waiter.set()

    async def attempt(self, endpoint: int, path: str, body: Json) -> Response:
        token = self._tokens.get(endpoint)
        response = await self._post(endpoint, "/api/v1/" + path, body, token)
        if response.status != 401 or self._credentials is None:
            return response
        if self._tokens.get(endpoint) == token:
            # Concurrent requests share one login, which outlives an attempt that loses the race.
            if endpoint not in self._logins or self._logins[endpoint].done():
                self._logins[endpoint] = self.spawn(self._log_in(endpoint, self._credentials))
            await asyncio.shield(self._logins[endpoint])
        response = await self._post(endpoint, "/api/v1/" + path, body, self._tokens[endpoint])
        if response.status == 401:  # users or roles have changed again
            raise self._transient(endpoint, response.message)
        return response

    async def _log_in(self, endpoint: int, credentials: Json) -> None:
        try:
            async with asyncio.timeout(self.timeout):
                response = await self._post(endpoint, "/v3/auth/authenticate", credentials, None)
        except TimeoutError:
            raise self._transient(endpoint, "the login timed out") from None
        if "authentication failed" in response.message:
            raise PermissionDenied(response.message, response.status)
        if "token" not in response.body:
            raise self._transient(endpoint, response.message)
        self._tokens[endpoint] = response.body["token"]

    async def _post(self, endpoint: int, path: str, body: Json, token: str | None) -> Response:
        sent = clock()
        headers = {"Authorization": token} if token else {}
        try:
            raw = await self._endpoints[endpoint].post(path, body, headers)
        except (httpx.RequestError, OSError) as error:
            raise self._transient(endpoint, f"{type(error).__name__}: {error}") from error
        try:
            decoded = raw.json()
        except ValueError:
            decoded = None
        if not isinstance(decoded, dict):
            raise self._transient(endpoint, f"HTTP status {raw.status_code}: {raw.text[:200]!r}")
        response = Response(raw.status_code, decoded, sent)
        if response.status in (429, 500, 502, 503, 504) or "not supported for learner" in response.message:
            raise self._transient(endpoint, response.message)
        return response

    def _transient(self, endpoint: int, text: str) -> _Transient:
        self.last_failure = f"{self._endpoints[endpoint].url}: {text}"
        return _Transient(self.last_failure)


class _Attempts:
    """The concurrent attempts of one request. Leaving the context cancels those in flight."""

    def __init__(self, transport: Transport, path: str) -> None:
        self._transport = transport
        self._path = path
        self._running: dict[asyncio.Task[Response], int] = {}  # with their endpoints, oldest first
        self._pause = RETRY_PAUSE
        self.wake = asyncio.Event()
        self.failed: set[int] = set()  # the endpoints that failed during the last call of result

    def __enter__(self) -> "_Attempts":
        return self

    def __exit__(self, *_: object) -> None:
        for task in self._running:
            task.cancel()

    def in_flight(self, endpoint: int) -> bool:
        return endpoint in self._running.values()

    def keep_newest(self, count: int) -> None:
        for task in list(self._running)[:-count]:
            if task.cancel():
                del self._running[task]

    def start(self, endpoint: int, body: Json) -> None:
        self.keep_newest(MAX_ATTEMPTS - 1)
        task = self._transport.spawn(self._transport.attempt(endpoint, self._path, body))
        task.add_done_callback(lambda _: self.wake.set())
        self._running[task] = endpoint

    async def result(self, timeout: float) -> tuple[int, Response] | None:
        """Return an endpoint and its definite response, or None after a failure, wake or the timeout."""
        timer = asyncio.get_running_loop().call_later(timeout, self.wake.set)
        try:
            await self.wake.wait()
        finally:
            timer.cancel()
        self.wake.clear()
        self.failed = set()
        for task in [task for task in self._running if task.done()]:
            endpoint = self._running.pop(task)
            try:
                return endpoint, task.result()
            except _Transient:
                self.failed.add(endpoint)
        if self.failed:
            await asyncio.sleep(self._pause * random.uniform(0.5, 1.5))
            self._pause = min(self._pause * 2, MAX_RETRY_PAUSE)
        return None
