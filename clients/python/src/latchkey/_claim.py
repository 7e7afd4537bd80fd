"""What a session waits for and then holds."""

import abc
import base64
import math
from typing import NamedTuple, Self, SupportsFloat

from ._errors import LockLost
from ._responses import Json, Response
from ._transport import Transport

Tokens = dict[str, int]  # fencing tokens by name


class Span(NamedTuple):
    """The keys that a session's shard owns. An empty end is unbounded."""

    start: bytes
    end: bytes

    @classmethod
    def parse(cls, span: Json) -> Self:
        return cls(base64.b64decode(span.get("start") or ""), base64.b64decode(span.get("end") or ""))

    def contains(self, key: bytes) -> bool:
        return self.start <= key and (not self.end or key < self.end)


class SessionId(NamedTuple):
    """Identifies a session. All its requests name its cluster, so that no other one serves them."""

    id: str
    cluster: str | None  # None if the node that opened it has named none
    span: Span | None = None  # None unless it is reusable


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
    # Whether it may use an idle session, and leave its own for the next claim.
    reuses_session = False
    # Whether its latest acquire had `sole_lock` and one attempt, which was granted or refused.
    leaves_no_stray = False
    client_id = request_id = ""

    def __init__(self, names: list[str], ttl: float, label: str) -> None:
        if not 0 < check_seconds("ttl", ttl) < math.inf:
            raise ValueError("ttl must be a positive number of seconds")
        self.names, self.ttl = names, ttl
        self.label = label  # for messages

    @abc.abstractmethod
    async def acquire(self, transport: Transport, session: SessionId, terms: Json) -> tuple[Tokens, float]:
        """Wait until the session holds the claim. `terms` are further fields of the request.

        Return the tokens, and when the granted request was sent, or 0 unless it has renewed the session.
        """

    def identify(self, name: str, token: int) -> Json:
        """Return the fields that identify a queue entry in a renewal or a release."""
        return {"lock_key": name, "client_id": self.client_id, "fencing_token": token}


def renewal_time(response: Response) -> float:
    """Return when a successful renewal was sent. Raise LockLost if the lock or the session is gone."""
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
    if not isinstance(value, (int, float, SupportsFloat)):  # the protocol's check is slow
        raise TypeError(f"{argument} must be a number of seconds, not {type(value).__name__}")
    return value
