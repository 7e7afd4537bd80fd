"""A request for one or several locks."""

import asyncio
import contextlib
import os
import secrets
import socket
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TypedDict

from ._claim import Claim, Tokens, check_name, check_seconds, renewal_time
from ._errors import Deadlock, Error, LockLost, NotAcquired
from ._lifetime import Lifetime, clock
from ._responses import ACQUIRE, RENEW, VALIDATE, Json, Response, grants_of
from ._transport import HEDGE_DELAY, Transport
from ._waiting import Waiting

# The server's limit for block_time_ms, in seconds.
MAX_WAIT = 365 * 24 * 3600.0
# Seconds that a request without a timeout waits for another thread or task to release its caller's lock.
HANDOVER_WAIT = 10.0

Names = str | Sequence[str]


class LockOptions(TypedDict, total=False):
    """The keyword arguments of `lock` and `acquire`. See `AsyncClient.acquire`."""

    ttl: float
    timeout: float | None
    shared: bool
    capacity: int | None
    permits: int
    client_id: str | None
    metadata: str


@dataclass(frozen=True)
class Holder:
    """A holder of a lock. `client_id` is empty for users of etcd's recipes."""

    client_id: str
    token: int
    shared: bool
    permits: int  # 0 unless the lock is a semaphore
    metadata: str


@dataclass(frozen=True)
class Hold:
    """A lock that the caller of a request has acquired earlier."""

    request: "LockRequest"
    lifetime: Lifetime
    movable: bool  # whether the caller may have handed it to another thread or task


class SelfDeadlock(Deadlock, NotAcquired):
    """The caller would wait for itself. A caller with a timeout expects NotAcquired."""

    def __init__(self, message: str, cycle: Sequence[tuple[str, str]] = ()) -> None:
        Error.__init__(self, message)
        self.cycle, self.holders = list(cycle), [client_id for client_id, _ in cycle]


class LockRequest(Claim):
    """The arguments are those of `AsyncClient.acquire`."""

    def __init__(
        self,
        name: Names,
        *,
        ttl: float = 10.0,
        timeout: float | None = None,
        shared: bool = False,
        capacity: int | None = None,
        permits: int = 1,
        client_id: str | None = None,
        metadata: str = "",
    ) -> None:
        single = isinstance(name, str | bytes) or not isinstance(name, Iterable)
        names = sorted({check_name(one) for one in ([name] if single else name)})
        if not names:
            raise ValueError("at least one lock name is required")
        super().__init__(names, ttl, f"lock {names[0]!r}" if len(names) == 1 else f"lock set {names!r}")
        if timeout is not None and not check_seconds("timeout", timeout) >= 0:
            raise ValueError("timeout must be None or at least 0")
        self._timeout, self._shared, self._capacity, self._permits = timeout, shared, capacity, permits
        self._deadline = clock() + (MAX_WAIT if timeout is None else min(timeout, MAX_WAIT))
        request_id = secrets.token_hex(8)
        self.named = bool(client_id)  # whether the caller chose the client ID
        self.client_id = client_id or f"{socket.gethostname()[:200]}:{os.getpid()}:{request_id}"
        self._body: Json = {"lock_key": names[0]} if len(names) == 1 else {"keys": names}
        self._body |= _mode(shared, capacity, permits)
        self._body |= {"client_id": self.client_id, "request_id": request_id, "metadata": metadata}
        self._holds: list[Hold] = []

    def nest_in(self, holds: Sequence[Hold]) -> None:
        """Record the locks that the caller has acquired and not released."""
        if self._timeout != 0:
            # A caller that passes two client IDs acts as two clients, whose deadlocks the server detects.
            self._holds = [
                hold
                for hold in holds
                if hold.request.client_id == self.client_id or not (hold.request.named and self.named)
            ]

    def _nesting(self, movable: bool) -> tuple[dict[str, str], dict[str, str]]:
        """Return the client IDs under which the caller holds names: in a compatible mode, and in another."""
        held = [
            one.request for one in self._holds if one.lifetime.remaining() and (movable or not one.movable)
        ]
        shares, conflicts = {}, {}
        for name in self.names:
            if not (own := [other for other in held if name in other.names]):
                continue
            if self._shared and all(other._shared for other in own):
                shares[name] = own[0].client_id
            elif any(other._capacity != self._capacity for other in own) or self._permits + sum(
                other._permits for other in own
            ) > (self._capacity or 0):
                conflicts[name] = own[0].client_id
        return shares, conflicts

    def _check_nesting(self, refusal: Response, movable: bool) -> None:
        """Raise Deadlock if a refused request would wait for its own caller."""
        shares, conflicts = self._nesting(movable)
        refused = refusal.body.get("lock_key", "")
        # Only a waiter can block a second shared hold, and that waiter needs the first one.
        own = {refused: shares[refused]} if refused in shares else conflicts
        for name, client_id in own.items():
            message = f"deadlock: this thread or task already holds lock {name!r}; release it first"
            raise SelfDeadlock(message, [(client_id, name)])

    async def acquire(self, transport: Transport, session_id: str) -> Tokens:
        response = await self._send(transport, self._body | {"session_id": session_id})
        if response.status != 200:
            raise self._refusal(response)
        tokens = [grant["fencing_token"] for grant in grants_of(response.body)]
        return dict(zip(self.names, tokens, strict=True))

    async def _send(self, transport: Transport, body: Json) -> Response:
        if response := await self._try_nested(transport, body, movable=False):
            return response
        if not any(self._nesting(movable=True)):
            return await self._wait(transport, body)
        with transport.engine.spawning([self._wait(transport, body)]) as (waiting,):
            await asyncio.wait([waiting], timeout=HANDOVER_WAIT if self._timeout is None else None)
            if waiting.done() or not any(self._nesting(movable=True)):
                response = await waiting
                if response.status == 409 and "deadlock" not in response.body:
                    self._check_nesting(response, movable=True)
                return response
        return await self._try_nested(transport, body, movable=True) or await self._wait(transport, body)

    async def _try_nested(self, transport: Transport, body: Json, movable: bool) -> Response | None:
        """Try once if the caller's own locks can block the request. Return None if it should wait."""
        if any(self._nesting(movable)):
            response = await transport.call(ACQUIRE, body | {"block_time_ms": 0})
            if response.status != 409:
                return response
            self._check_nesting(response, movable)
        return None

    async def _wait(self, transport: Transport, body: Json) -> Response:
        if (left := self._deadline - clock()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left + HEDGE_DELAY + transport.round_trip):
                    return await Waiting(transport, body, self._deadline).response()
        # After a wait whose response is overdue, this gets the outcome from any node.
        return await transport.call(ACQUIRE, body | {"block_time_ms": 0})

    async def renew(
        self, transport: Transport, session_id: str, ttl: float, name: str, token: int
    ) -> float | None:
        # Renewing a lock renews its session, and also checks that the lock is still held.
        body = {"lock_key": name, "client_id": self.client_id, "fencing_token": token}
        return renewal_time(await transport.renew(RENEW, body, ttl, True))

    def _refusal(self, response: Response) -> Error:
        body = response.body
        if "deadlock" in body:
            cycle = [(entry.get("client_id", ""), entry.get("lock_key", "")) for entry in body["deadlock"]]
            return Deadlock(response.message, cycle)
        if response.status == 409:
            name = body.get("lock_key", self.names[0])
            holders = [holder.get("client_id", "") for holder in body.get("holders") or []]
            return NotAcquired(f"lock {name!r} was not acquired in time; its holders are {holders}", holders)
        if response.gone:
            return LockLost(f"{self.label} is not held: {response.message}")
        return response.error()


async def read_holders(transport: Transport, name: str) -> list[Holder]:
    # A validation lists the holders for any token. Its name is in the body, which no proxy normalizes.
    body = await transport.fetch(VALIDATE, {"lock_key": name, "fencing_token": 1})
    return [
        Holder(
            client_id=entry["client_id"],
            token=entry["fencing_token"],
            shared=entry.get("mode") == "shared" and not entry.get("of"),
            permits=entry.get("permits", 0),
            metadata=entry.get("metadata", ""),
        )
        for entry in body["holders"] or []
    ]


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
