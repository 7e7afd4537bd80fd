"""Elections with the keys of etcd's `concurrency.Election`. Candidates use the lock API."""

import asyncio
import base64
import os
import socket
from dataclasses import dataclass

from ._calls import Rank
from ._claim import Claim, SessionId, Tokens, check_name
from ._errors import DifferentClusters, Error, LockLost, PermissionDenied, Unavailable
from ._keys import all_keys, await_change
from ._lifetime import clock
from ._pacing import earlier
from ._responses import RANGE, Json
from ._transport import Transport
from ._waiting import Poll

# The server takes a value with this prefix for an entry of the lock API, which may be shared.
ENTRY_PREFIX = "latchkey.lock/1 "
# Seconds between two campaigns, so that a failing one does not spin.
CAMPAIGN_PAUSE = 0.1
# Seconds for which a candidate's request waits at the server. The first is short, because it may not arrive.
FIRST_POLL = 2.0
POLL = 8.0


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
        value.encode()  # rejects lone surrogates
        # The server takes a candidate without a value for the waiter of a lock.
        value = value or f"{socket.gethostname()}:{os.getpid()}"
        self._body = {"lock_key": name, "candidate_value": value, "skip_renewal": True}

    async def acquire(self, transport: Transport, session: SessionId, terms: Json) -> tuple[Tokens, float]:
        body, length = self._body | terms | {"session_id": session.id}, FIRST_POLL
        while True:
            try:
                response = await Poll(transport, body, clock() + earlier(length), session.cluster).response()
            except PermissionDenied as error:
                await _pause_after(transport, error)
                continue
            if response.gone:
                message = f"the candidate's key in election {self.names[0]!r} was deleted, or its lease ended"
                raise LockLost(message)._with_code(response.code)
            if response.body.get("acquired") is not False:
                return {self.names[0]: response.success()["fencing_token"]}, 0
            length = POLL


async def read_leader(transport: Transport, name: str) -> Leader | None:
    return _leader(await transport.fetch(RANGE, _oldest(name), Rank.INITIAL))


async def next_leader(transport: Transport, name: str, seen: list[Leader | None]) -> Leader | None:
    """Return the leader as soon as it is not in `seen`. Retry while the cluster is unavailable."""
    while True:
        read = await _read(transport, _oldest(name), Rank.STEP if seen else Rank.INITIAL)
        if (leader := _leader(read)) not in seen:
            return leader
        keys = {"key": read["kvs"][0]["key"]} if leader else all_keys(name)
        await await_change(transport, keys, read)


async def _read(transport: Transport, query: Json, rank: Rank) -> Json:
    while True:
        try:
            return await transport.fetch(RANGE, query, rank)
        except Error as error:
            await _pause_after(transport, error)


async def _pause_after(transport: Transport, error: Error) -> None:
    """Wait before a retry, or raise a permanent error."""
    if not is_transient(error):
        raise error
    if isinstance(error, PermissionDenied):
        transport.engine.warn(f"logging in again: {error}")
    await asyncio.sleep(CAMPAIGN_PAUSE)


def _oldest(name: str) -> Json:
    return all_keys(name) | {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1}


def _leader(read: Json) -> Leader | None:
    if not read.get("kvs"):
        return None
    key = read["kvs"][0]
    return Leader(
        base64.b64decode(key.get("value", "")).decode(errors="replace"), int(key["create_revision"])
    )
