"""The asyncio client. The threaded client runs it on a background event loop."""

import asyncio
import contextlib
import logging
import math
import os
import secrets
import socket
import ssl
from collections.abc import AsyncIterator, Sequence
from typing import Self, TypedDict, Unpack

from ._errors import Deadlock, Error, LockLost, NotAcquired
from ._lifetime import clock
from ._session import Session
from ._transport import Json, Response, Transport

DEFAULT_ENDPOINT = "127.0.0.1:2379"
# The server's limit for block_time_ms, in seconds.
MAX_WAIT = 365 * 24 * 3600.0

log = logging.getLogger("latchkey")


class LockOptions(TypedDict, total=False):
    """The keyword arguments of `lock` and `acquire`. See `AsyncClient.acquire`."""

    ttl: float
    timeout: float | None
    shared: bool
    capacity: int | None
    permits: int
    client_id: str | None
    metadata: str


class BaseGrant:
    """An acquired lock. `token` is its fencing token, which grows from holder to holder."""

    def __init__(self, name: str, token: int, session: Session) -> None:
        self.name = name
        self.token = token
        self._session = session

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r} token={self.token} held={self.held}>"

    @property
    def remaining(self) -> float:
        """Seconds for which the lease is guaranteed to last without another renewal."""
        return self._session.lifetime.remaining()

    @property
    def held(self) -> bool:
        """Turns false, for good, before the lease can have expired."""
        return self.remaining > 0

    def check(self) -> None:
        """Raise LockLost unless the lock is held."""
        if not self.held:
            raise self._session.lost()


class AsyncGrant(BaseGrant):
    """A lock that an AsyncClient has acquired."""

    async def wait_lost(self) -> None:
        """Return when the lock is no longer held."""
        await self._session.ended.wait()

    async def release(self) -> None:
        """Release the lock. It is idempotent. After an error, the lock ends with its lease."""
        if self.held:
            self._session.released = True
        closing = self._session.close("it was released")
        if self._session.released:  # after a loss, waiting for the cluster would delay LockLost
            await asyncio.shield(closing)


class AsyncClient:
    """Acquires locks from asyncio code. Use it on one event loop, and close it afterwards.

    endpoints: HOST:PORT or URLs of the cluster's nodes, as a sequence or separated by commas.
    tls: the context for https endpoints. The default trusts the system's certificate authorities.
    user, password: the login, if the cluster has authentication enabled.
    request_timeout: seconds for which a request is retried before it raises Unavailable.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str | None = None,
        request_timeout: float = 10.0,
    ) -> None:
        if (user is None) != (password is None):
            raise ValueError("user and password must be given together")
        if not 0 < request_timeout < math.inf:
            raise ValueError("request_timeout must be a positive number of seconds")
        self._transport = Transport(
            endpoints.split(",") if isinstance(endpoints, str) else endpoints,
            tls,
            None if user is None else {"name": user, "password": password},
            request_timeout,
        )
        self._sessions: set[Session] = set()
        self._opening: set[asyncio.Task[Session]] = set()
        self._closed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Release all locks, fail the acquires in progress, and close the connections."""
        self._closed = True
        try:
            for task in self._opening:
                task.cancel()
            if closing := [session.close("the client was closed") for session in self._sessions]:
                await asyncio.wait(closing)
        finally:
            await self._transport.close()

    @contextlib.asynccontextmanager
    async def lock(self, name: str, **options: Unpack[LockOptions]) -> AsyncIterator[AsyncGrant]:
        """Hold a lock for an `async with` block. The options are those of `acquire`.

        If the lock is lost, the block is cancelled and LockLost is raised.
        """
        grant = await self.acquire(name, **options)
        session = grant._session
        scope = asyncio.timeout(None)

        def interrupt() -> None:
            if not session.released:
                scope.reschedule(0)

        try:
            async with scope:
                session.on_end = interrupt
                yield grant
            if not session.released:
                grant.check()
        except TimeoutError:
            if scope.expired():
                raise session.lost() from None
            raise
        finally:
            session.on_end = None
            try:
                await grant.release()
            except Error as error:
                log.warning("cannot release lock %r; it will expire: %s", name, error)

    async def acquire(
        self,
        name: str,
        *,
        ttl: float = 10.0,
        timeout: float | None = None,
        shared: bool = False,
        capacity: int | None = None,
        permits: int = 1,
        client_id: str | None = None,
        metadata: str = "",
    ) -> AsyncGrant:
        """Wait for a lock, and renew it until it is released. Locks are not reentrant.

        ttl: seconds for which the lock outlives its last renewal.
        timeout: seconds to wait before NotAcquired is raised. 0 tries once, and None waits forever.
        shared: hold the lock together with other shared holders.
        capacity, permits: take `permits` from a semaphore that has `capacity` of them.
        client_id: identifies one thread of work, and enables deadlock detection.
        metadata: text that is shown with the holder.
        """
        if not 0 < ttl < math.inf:
            raise ValueError("ttl must be a positive number of seconds")
        if timeout is not None and not timeout >= 0:
            raise ValueError("timeout must be None or at least 0")
        deadline = clock() + (MAX_WAIT if timeout is None else min(timeout, MAX_WAIT))
        request_id = secrets.token_hex(8)
        identity = {
            "lock_key": name,
            "client_id": client_id or f"{socket.gethostname()[:200]}:{os.getpid()}:{request_id}",
        }
        request = identity | _mode(shared, capacity, permits) | {"metadata": metadata}
        session = await self._open(name, ttl)
        try:
            request |= {"request_id": request_id, "session_id": session.id}
            response = await self._enqueue(session, request, deadline)
            if response.status != 200:
                raise _refusal(name, response)
            grant = AsyncGrant(name, response.body["fencing_token"], session)
            session.holder = identity | {"fencing_token": grant.token}
            grant.check()
        except BaseException:
            session.close("the acquire failed")
            raise
        return grant

    async def _open(self, name: str, ttl: float) -> Session:
        async def open_session() -> Session:
            session = await Session.open(self._transport, name, ttl, self._sessions.discard)
            self._sessions.add(session)
            return session

        if not self._closed:
            task = self._transport.spawn(open_session())
            self._opening.add(task)
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError:
                if not task.cancel() and not task.cancelled() and task.exception() is None:
                    task.result().close("the acquire was cancelled")
                raise
            finally:
                self._opening.discard(task)
            if not task.cancelled():
                return task.result()
        raise Error("the client is closed")

    async def _enqueue(self, session: Session, request: Json, deadline: float) -> Response:
        """Send the acquire, and give up if the session ends or the response is overdue."""
        transport = self._transport

        def body() -> Json:
            return request | {"block_time_ms": max(0, int((deadline - clock()) * 1000))}

        wait = max(0.0, deadline - clock())
        sending = transport.spawn(
            transport.wait("locks/acquire", body) if wait else transport.call("locks/acquire", body())
        )
        session.on_end = sending.cancel
        try:
            await asyncio.wait([sending], timeout=wait + transport.timeout)
            if not sending.done():
                raise transport.unavailable(transport.timeout)
            if not sending.cancelled():
                return sending.result()
            if session.lifetime.reason is None:
                raise transport.unavailable(session.ttl)
            raise session.lost()
        finally:
            session.on_end = None
            sending.cancel()


def _mode(shared: bool, capacity: int | None, permits: int) -> Json:
    if capacity is None:
        if permits != 1:
            raise ValueError("permits requires capacity")
        return {"mode": "shared" if shared else "exclusive"}
    if shared:
        raise ValueError("shared and capacity cannot be combined")
    if not 1 <= permits <= capacity:
        raise ValueError("permits must be from 1 to capacity")
    return {"permits": permits, "of": capacity}


def _refusal(name: str, response: Response) -> Error:
    body = response.body
    if "deadlock" in body:
        cycle = [(entry.get("client_id", ""), entry.get("lock_key", "")) for entry in body["deadlock"]]
        return Deadlock(response.message, cycle)
    if response.status == 409:
        holders = [holder.get("client_id", "") for holder in body.get("holders") or []]
        return NotAcquired(f"lock {name!r} was not acquired in time; its holders are {holders}", holders)
    if response.status == 403 and not response.denied:
        return LockLost(f"lock {name!r} is not held: {response.message}")
    return response.error()
