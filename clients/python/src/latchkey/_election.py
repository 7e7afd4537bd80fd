"""Elections with the keys of etcd's `concurrency.Election`.

A candidate writes its own key. etcd's Campaign call would delete it whenever its connection closes.
"""

import asyncio
import base64
from dataclasses import dataclass

from ._calls import Rank
from ._claim import Claim, SessionId, Tokens, check_name, renew_session
from ._errors import DifferentClusters, Error, LockLost, PermissionDenied, Unavailable
from ._keys import all_keys, await_change, encode, entry_key
from ._pacing import Lease
from ._responses import RANGE, TXN, Json
from ._transport import Transport

# The server takes a value with this prefix for an entry of the lock API, which may be shared.
ENTRY_PREFIX = "latchkey.lock/1 "
# Seconds between two campaigns, so that a failing one does not spin.
CAMPAIGN_PAUSE = 0.1


@dataclass(frozen=True)
class Leader:
    """The leader of an election, with its value and its fencing token."""

    value: str
    token: int


def check_election(name: str) -> str:
    if not check_name(name):
        raise ValueError("the name of an election must not be empty")
    return name


def is_transient(error: Exception) -> bool:
    """Report whether a candidate or an observer retries after the error."""
    if isinstance(error, PermissionDenied):
        return error._transient
    return isinstance(error, LockLost | Unavailable | DifferentClusters)  # a restore can mix two clusters


def campaign_pause(error: Exception) -> float:
    """Return the seconds between a failed campaign and the next."""
    return max(CAMPAIGN_PAUSE, error._pause if isinstance(error, DifferentClusters) else 0)


class Candidacy(Claim):
    def __init__(self, name: str, value: str, ttl: float) -> None:
        super().__init__([check_election(name)], ttl, f"the leadership of {name!r}")
        if not isinstance(value, str):
            raise TypeError(f"value must be a str, not {type(value).__name__}")
        if value.startswith(ENTRY_PREFIX):
            raise ValueError(f"value must not start with {ENTRY_PREFIX!r}, which marks the entries of locks")
        self._name, self._value = name, encode(value)

    async def acquire(self, transport: Transport, session: SessionId) -> Tokens:
        own = entry_key(self._name, session.id)
        token = await self._enter(transport, own, session)
        older = {"sort_target": "CREATE", "sort_order": "DESCEND", "max_create_revision": token - 1}
        query = all_keys(self._name) | older | {"limit": 1, "keys_only": True}
        while True:
            ahead = await _read(transport, query, session.cluster)
            # The order matters: a key that exists after all older ones have gone is the leader's.
            if _token(await _read(transport, own, session.cluster)) != token:
                raise self._deleted()
            if not ahead.get("kvs"):
                return {self._name: token}
            await await_change(transport, {"key": ahead["kvs"][0]["key"]}, ahead, session.cluster)

    async def _enter(self, transport: Transport, own: Json, session: SessionId) -> int:
        """Create the candidate's key unless an earlier attempt has, and return its create revision."""
        request = {
            "compare": [own | {"target": "CREATE", "result": "EQUAL", "create_revision": 0}],
            "success": [{"request_put": own | {"value": self._value, "lease": str(int(session.id, 16))}}],
            "failure": [{"request_range": own}],
        }
        response = await transport.call(TXN, request, Rank.STEP, session.cluster)
        if response.message == "etcdserver: requested lease not found":
            raise self._deleted()
        body = response.success()
        if body.get("succeeded"):
            return int(body["header"]["revision"])
        return _token(body["responses"][0]["response_range"])

    async def renew(
        self, transport: Transport, session: SessionId, lease: Lease, name: str, token: int
    ) -> float:
        own = entry_key(self._name, session.id)
        read = transport.renew(RANGE, own, lease, Rank.HOLDER, session.cluster)
        with transport.engine.spawning([read]) as (reading,):
            sent = await renew_session(transport, session, lease, Rank.HOLDER)
            if _token((await reading).success()) != token:
                raise self._deleted()
            return sent

    def _deleted(self) -> LockLost:
        return LockLost(f"the candidate's key in election {self._name!r} was deleted, or its lease ended")


async def read_leader(transport: Transport, name: str) -> Leader | None:
    return _leader(await transport.fetch(RANGE, _oldest(name), Rank.INITIAL))


async def next_leader(transport: Transport, name: str, seen: list[Leader | None]) -> Leader | None:
    """Return the leader as soon as it is not in `seen`. Retry while the cluster is unavailable."""
    while True:
        read = await _read(transport, _oldest(name), None, Rank.STEP if seen else Rank.INITIAL)
        if (leader := _leader(read)) not in seen:
            return leader
        keys = {"key": read["kvs"][0]["key"]} if leader else all_keys(name)
        await await_change(transport, keys, read, None)


async def _read(transport: Transport, query: Json, cluster: str | None, rank: Rank = Rank.STEP) -> Json:
    while True:
        try:
            return await transport.fetch(RANGE, query, rank, cluster)
        except Error as error:
            if not is_transient(error):
                raise
            if isinstance(error, PermissionDenied):
                transport.engine.warn(f"logging in again: {error}")
            await asyncio.sleep(CAMPAIGN_PAUSE)


def _oldest(name: str) -> Json:
    return all_keys(name) | {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1}


def _token(read: Json) -> int:
    return int(read["kvs"][0]["create_revision"]) if read.get("kvs") else 0


def _leader(read: Json) -> Leader | None:
    if not read.get("kvs"):
        return None
    return Leader(base64.b64decode(read["kvs"][0].get("value", "")).decode(errors="replace"), _token(read))
