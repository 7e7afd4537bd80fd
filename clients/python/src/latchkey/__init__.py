"""Distributed locks and semaphores with fencing tokens, on Latchkey.

with latchkey.Client("127.0.0.1:2379") as client:
    with client.lock("ledger", ttl=10) as grant:
        write(fencing_token=grant.token)
"""

from ._async import AsyncClient
from ._candidate import AsyncCandidate, Candidate
from ._current import current_grant
from ._election import Leader
from ._errors import (
    Deadlock,
    DifferentClusters,
    Error,
    HoldLimitReached,
    LockLost,
    NestedCallFailed,
    NotAcquired,
    PermissionDenied,
    RequestError,
    StaleToken,
    Unavailable,
)
from ._fence import FENCE_MIGRATION, check_fence
from ._grant import AsyncGrant, Grant
from ._listener import Listener
from ._request import Holder, LockOptions
from ._sync import Client

__all__ = [
    "FENCE_MIGRATION",
    "AsyncCandidate",
    "AsyncClient",
    "AsyncGrant",
    "Candidate",
    "Client",
    "Deadlock",
    "DifferentClusters",
    "Error",
    "Grant",
    "HoldLimitReached",
    "Holder",
    "Leader",
    "Listener",
    "LockLost",
    "LockOptions",
    "NestedCallFailed",
    "NotAcquired",
    "PermissionDenied",
    "RequestError",
    "StaleToken",
    "Unavailable",
    "check_fence",
    "current_grant",
]
