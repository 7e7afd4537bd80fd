"""A request for one or several locks."""

import contextlib
import math
import os
import secrets
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import SupportsFloat, TypedDict

from ._attempts import MAX_ATTEMPTS
from ._calls import Rank
from ._claim import Claim, SessionId, Tokens, check_name, check_seconds
from ._engine import Engine
from ._errors import Deadlock, Error, LockLost, NotAcquired
from ._lifetime import clock
from ._responses import ACQUIRE, SESSION_BUSY, SESSION_NOT_FOUND, VALIDATE, Json, Response, grants_of
from ._timers import Alarm, Timeout
from ._transport import Transport
from ._waiting import Waiting

# The server's limit for block_time_ms and hold_at_least_ms, in seconds.
MAX_WAIT = 365 * 24 * 3600.0
# Seconds by which the server can time out before the client, through rounding and clock drift.
EARLY_TIMEOUT = 0.05
# Seconds after which a wait for another share of the caller's own lock is logged.
NESTED_WARNING = 10.0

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
    hold_at_least: float
    hold_at_most: float | None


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
    """A lock that only the caller of a request can release."""

    request: "LockRequest"
    holds: Callable[[str], bool]  # whether the client still renews the lock of this name


class LockRequest(Claim):
    """The arguments are those of `AsyncClient.acquire`."""

    confirms_release = True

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
        hold_at_least: float = 0.0,
        hold_at_most: float | None = None,
    ) -> None:
        single = isinstance(name, str | bytes) or not isinstance(name, Iterable)
        names = sorted({check_name(one) for one in ([name] if single else name)})
        if not names:
            raise ValueError("at least one lock name is required")
        super().__init__(names, ttl, f"lock {names[0]!r}" if len(names) == 1 else f"lock set {names!r}")
        if timeout is not None and not check_seconds("timeout", timeout) >= 0:
            raise ValueError("timeout must be None or at least 0")
        self.hold_at_least, self.hold_at_most = _bounds(hold_at_least, hold_at_most)
        self._timeout, self._shared, self._capacity, self._permits = timeout, shared, capacity, permits
        self._deadline = clock() + (MAX_WAIT if timeout is None else min(timeout, MAX_WAIT))
        self.reuses_session = len(names) == 1 and not self.hold_at_least
        self.request_id = request_id = secrets.token_hex(8)
        self.named = bool(client_id)  # whether the caller chose the client ID
        self.client_id = client_id or f"{socket.gethostname()[:200]}:{os.getpid()}:{request_id}"
        self._body: Json = {"lock_key": names[0]} if len(names) == 1 else {"keys": names}
        self._body |= _mode(shared, capacity, permits)
        self._body |= {"client_id": self.client_id, "request_id": request_id, "metadata": metadata}
        self._holds: list[Hold] = []

    def nest_in(self, holds: Iterable[Hold]) -> None:
        """Record the caller's own locks. They matter only without a timeout, which would end the wait."""
        if self._timeout in (None, math.inf):
            # A caller that passes two client IDs acts as two clients.
            self._holds = [
                hold
                for hold in holds
                if hold.request.client_id == self.client_id or not (hold.request.named and self.named)
            ]

    def waits_until_release_of(self, held: Claim) -> bool:
        """Report whether only the end of another claim's hold can end this request's wait."""
        return (
            self._timeout in (None, math.inf)
            and isinstance(held, LockRequest)
            and not set(self.names).isdisjoint(held.names)
            and not self._fits_beside([held])
        )

    def _self_deadlock(self) -> Deadlock | None:
        """Return the error if the caller's own locks exclude the request."""
        for name in self.names:
            own = [hold.request for hold in self._holds if hold.holds(name)]
            if own and not self._fits_beside(own):
                message = f"deadlock: this thread or task already holds lock {name!r}; release it first"
                return Deadlock(message, [(own[0].client_id, name)])
        return None

    def _fits_beside(self, others: list["LockRequest"]) -> bool:
        if self._capacity is None:
            return self._shared and all(other._shared for other in others)
        permits = self._permits + sum(other._permits for other in others)
        return permits <= self._capacity and all(other._capacity == self._capacity for other in others)

    async def acquire(self, transport: Transport, session: SessionId, terms: Json) -> tuple[Tokens, float]:
        body, least = {**self._body, **terms, "session_id": session.id}, math.ceil(self.hold_at_least * 1000)
        self.may_have_minimum, self.leaves_no_stray = least > 0, False
        bounded = body | {"hold_at_least_ms": least} if least else body
        response = await self._send(transport, bounded, session.cluster)
        self.may_have_minimum &= response.status not in (400, 409) and not response.denied
        if response.status == 400 and response.body.get("field") == "hold_at_least_ms":
            response = await self._send(transport, body, session.cluster)
        answered = response.status == 200 or response.code == "not_acquired"
        self.leaves_no_stray = "sole_lock" in terms and answered and not response.repeated
        if response.status != 200:
            raise self._refusal(response)._with_code(response.code)
        grants = grants_of(response.body)
        self.server_keeps_minimum = all(0 < least <= grant.get("hold_at_least_ms", 0) for grant in grants)
        if self.hold_at_least > MAX_WAIT and not self.server_keeps_minimum:
            transport.engine.warn(
                f"hold_at_least of {self.label} exceeds the server's limit of 365 days; "
                "releasing it or closing the client blocks until that time has passed"
            )
        tokens = [grant["fencing_token"] for grant in grants]
        renewed = terms.get("skip_renewal") is False and grants[0].get("lease_time_ms")
        return dict(zip(self.names, tokens, strict=True)), response.sent if renewed else 0

    async def _send(self, transport: Transport, body: Json, cluster: str | None) -> Response:
        if not self._holds:
            return await self._wait(transport, body, cluster)
        tried = self._self_deadlock() is not None
        if tried:
            # The caller's own lock may have been force-released.
            response = await _try_lock(transport, body, cluster)
            if response.status != 409:
                return response
            if deadlock := self._self_deadlock():
                raise deadlock
        with self._warning_if_nested(transport.engine):
            response = await self._wait(transport, body, cluster)
        return response._replace(repeated=tried or response.repeated)

    @contextlib.contextmanager
    def _warning_if_nested(self, engine: Engine) -> Iterator[None]:
        """An earlier waiter may be waiting for the caller's own share. That ends only if it gives up."""
        advice = "if an earlier waiter needs that share, this is a deadlock; pass a timeout"
        text = f"this thread or task is waiting for {self.label}, of which it holds a share; {advice}"
        alarm = Alarm(engine.timers, lambda: engine.warn(text))
        alarm.set(engine.loop.time() + NESTED_WARNING)
        try:
            yield
        finally:
            alarm.set(math.inf)

    async def _wait(self, transport: Transport, body: Json, cluster: str | None) -> Response:
        if (left := self._deadline - clock()) <= 0:
            return await _try_lock(transport, body, cluster)
        with contextlib.suppress(TimeoutError):
            with Timeout(transport.engine.timers, left + transport.pacing.patience):
                response = await Waiting(transport, body, self._deadline, cluster).response()
            if not _entry_removed(response) or clock() < self._deadline - EARLY_TIMEOUT:
                return response
        # The response is overdue, or another attempt has timed out and removed the queue entry.
        return (await _try_lock(transport, body, cluster))._replace(repeated=True)

    def _refusal(self, response: Response) -> Error:
        body = response.body
        if "deadlock" in body:
            cycle = [(entry.get("client_id", ""), entry.get("lock_key", "")) for entry in body["deadlock"]]
            return Deadlock(response.message, cycle)
        if response.status == 409 and body.get("acquired") is False:
            name = body.get("lock_key", self.names[0])
            holders = [holder.get("client_id", "") for holder in body.get("holders") or []]
            count = body.get("holder_count", len(holders))
            reason = f"its holders are {holders}"
            if count > len(holders):
                reason += f" and {count - len(holders)} more"
            if body.get("minimum_hold") and not holders:
                former = body.get("former_holder") or {}
                last = former.get("client_id") or former.get("holder_name")
                holder = f"its last holder, {last!r}," if last else "its last holder"
                reason = f"the minimum hold of {holder} has not ended"
            return NotAcquired(f"lock {name!r} was not acquired in time; {reason}", holders, count)
        if response.gone:
            return LockLost(f"{self.label} is not held: {response.message}")
        return response.error()


async def _try_lock(transport: Transport, body: Json, cluster: str | None) -> Response:
    """Get the outcome of a request from any node, without waiting for the lock.

    Each attempt that gives up removes the queue entry, so that a concurrent one gets 403.
    """
    request = body | {"block_time_ms": 0}
    response = await transport.call(ACQUIRE, request, Rank.STEP, cluster)
    for _ in range(MAX_ATTEMPTS - 1):
        if not _entry_removed(response):
            break
        response = (await transport.call(ACQUIRE, request, Rank.STEP, cluster))._replace(repeated=True)
    return response


def _entry_removed(response: Response) -> bool:
    return response.gone and response.code not in (SESSION_BUSY, SESSION_NOT_FOUND)


async def read_holders(transport: Transport, name: str) -> list[Holder]:
    # A validation of the token 1 lists all holders. Its name is in the body, which no proxy normalizes.
    body = await transport.fetch(VALIDATE, {"lock_key": name, "fencing_token": 1}, Rank.INITIAL)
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


def _bounds(least: float, most: float | None) -> tuple[float, float]:
    if not 0 <= check_seconds("hold_at_least", least) < math.inf:
        raise ValueError("hold_at_least must be a finite number of seconds, and at least 0")
    if most is None:
        most = math.inf
    if not check_seconds("hold_at_most", most) > 0:
        raise ValueError("hold_at_most must be None or a positive number of seconds")
    if least > most:
        raise ValueError("hold_at_least must not exceed hold_at_most")
    return float(least), float(most)


def _mode(shared: bool, capacity: int | None, permits: int) -> Json:
    if capacity is None:
        if permits != 1:
            raise ValueError("permits requires capacity")
        return {"mode": "shared" if shared else "exclusive"}
    if shared:
        raise ValueError("shared and capacity cannot be combined")
    if not isinstance(capacity, SupportsFloat) or not isinstance(permits, SupportsFloat):
        raise TypeError(f"capacity and permits must be integers, not {capacity!r} and {permits!r}")
    if capacity < 1:
        raise ValueError("capacity must be at least 1")
    if not 1 <= permits <= capacity:
        raise ValueError("permits must be from 1 to capacity")
    return {"permits": permits, "of": capacity}
