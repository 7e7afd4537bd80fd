"""The leader helper: campaign, run a function, resign, and campaign again after a loss."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ._block import AsyncBlock, Block, NewClaim
from ._core import BaseClient
from ._deferred import refuse_deferred
from ._election import campaign_pause, is_transient
from ._engine import log
from ._errors import LockLost
from ._grant import AsyncGrant, BaseGrant, Grant
from ._interrupt import Interruption

T = TypeVar("T")


def lead(client: BaseClient, new_claim: NewClaim, function: Callable[[Grant], T]) -> T:
    if inspect.iscoroutinefunction(function):
        raise TypeError("Client.lead cannot run a coroutine function; use AsyncClient.lead")
    while True:
        grant = None
        try:
            with Block(client, new_claim) as grant:
                label = grant._session.claim.label
                result = refuse_deferred(function, function(grant), label)
                if inspect.isawaitable(result):
                    raise TypeError(f"{function!r} returned {result!r}, which would outlast {label}")
                return result
        except Exception as error:
            if not _campaigns_again(client, grant, error):
                raise
            pause = campaign_pause(error)
        time.sleep(pause)


async def lead_async(
    client: BaseClient, new_claim: NewClaim, function: Callable[[AsyncGrant], Awaitable[T]]
) -> T:
    while True:
        grant = None
        try:
            async with AsyncBlock(client, new_claim) as grant:
                with Interruption(grant._lookout):
                    result = await function(grant)
                return refuse_deferred(function, result, grant._session.claim.label)
        except Exception as error:
            if not _campaigns_again(client, grant, error):
                raise
            pause = campaign_pause(error)
        await asyncio.sleep(pause)


def _campaigns_again(client: BaseClient, grant: BaseGrant | None, error: Exception) -> bool:
    """Report whether the error stems from a loss or an outage. A closed client fails the next campaign."""
    if client._closed and isinstance(error, LockLost):
        return False
    if grant is None:
        again = is_transient(error)
    else:
        session = grant._session
        again = not (session.released or session.left_held or session.lifetime.inherited)
    if again and not client._closed:
        log.warning("campaigning again: %s", error, exc_info=None if is_transient(error) else error)
    return again
