"""What a session waits for and then holds."""

import abc
import math
from typing import NamedTuple, SupportsFloat

from ._calls import Rank
from ._errors import LockLost
from ._pacing import Lease
from ._responses import RENEW_SESSION, Response
from ._transport import Transport

Tokens = dict[str, int]  # fencing tokens by name


class SessionId(NamedTuple):
    """Identifies a session. All its requests name its cluster, so that no other one serves them."""

    id: str
    cluster: str | None  # None if the node that opened it has named none


class Claim(abc.ABC):
    """Some locks, or the leadership of an election. Its coroutines run on the background thread."""

    # Whether the end of a block asks the server if the claim was still held.
    confirms_release = False
    # The bounds on the hold, in seconds from the grant.
    hold_at_least = 0.0
    hold_at_most = math.inf
    # Whether the server enforces hold_at_least. It is known after the acquire.
    server_keeps_minimum = False
    # Whether the server may have started a minimum, even if no grant has arrived.
    may_have_minimum = False

    def __init__(self, names: list[str], ttl: float, label: str) -> None:
        if not 0 < check_seconds("ttl", ttl) < math.inf:
            raise ValueError("ttl must be a positive number of seconds")
        self.names, self.ttl = names, ttl
        self.label = label  # for messages

    @abc.abstractmethod
    async def acquire(self, transport: Transport, session: SessionId) -> Tokens:
        """Return when the session holds the claim."""

    @abc.abstractmethod
    async def renew(
        self, transport: Transport, session: SessionId, lease: Lease, name: str, token: int
    ) -> float:
        """Renew the lease, and return when the renewal was sent. Raise LockLost if the name was lost."""


async def renew_session(transport: Transport, session: SessionId, lease: Lease, rank: Rank) -> float:
    """Like `Claim.renew`, for the lease alone."""
    body = {"session_id": session.id}
    return renewal_time(await transport.renew(RENEW_SESSION, body, lease, rank, session.cluster))


def renewal_time(response: Response) -> float:
    """Return the result of `Claim.renew` for a response."""
    if response.gone:
        raise LockLost(response.message)._with_code(response.code)
    response.success()
    return response.sent


def check_name(name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f"a name must be a str, not {type(name).__name__}")
    name.encode()  # rejects lone surrogates
    return name


def check_seconds(argument: str, value: float) -> float:
    if not isinstance(value, SupportsFloat):
        raise TypeError(f"{argument} must be a number of seconds, not {type(value).__name__}")
    return value
