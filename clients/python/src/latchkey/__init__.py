"""Distributed locks and semaphores with fencing tokens, on Latchkey.

with latchkey.Client("127.0.0.1:2379") as client:
    with client.lock("ledger", ttl=10) as grant:
        write(fencing_token=grant.token)
"""

from ._async import AsyncClient, AsyncGrant, LockOptions
from ._errors import Deadlock, Error, LockLost, NotAcquired, PermissionDenied, RequestError, Unavailable
from ._sync import Client, Grant

__all__ = [
    "AsyncClient",
    "AsyncGrant",
    "Client",
    "Deadlock",
    "Error",
    "Grant",
    "LockLost",
    "LockOptions",
    "NotAcquired",
    "PermissionDenied",
    "RequestError",
    "Unavailable",
]
