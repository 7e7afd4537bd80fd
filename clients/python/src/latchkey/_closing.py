"""The wait of a call that closes a client or a candidate. It never affects when a lock ends."""

import asyncio
import contextlib
from collections.abc import Collection

from ._lifetime import clock
from ._session import Session
from ._tether import Closer


async def await_stop(sessions: Collection[Session], closer: Closer) -> bool:
    """Wait for the blocks and releases of sessions that were told to stop. Run it on the background thread.

    The client cannot see that a block waits for the closer. So it returns False after the longest TTL.
    An exception would abort the rest of a signal handler, and then the code that the handler has interrupted.
    """
    blocks = [session for session in sessions if session.in_block]
    if any(session.tether.waits_for(closer) for session in blocks):
        # It waits for no other block either, because two blocks could wait for each other.
        await await_settled(set(sessions).difference(blocks))
        return True
    patience = max((session.ttl for session in blocks), default=0)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(patience):
            await await_settled(blocks)
    if running := [session.claim.label for session in blocks if session.in_block]:
        blocks[0].engine.warn(
            f"the work under {', '.join(sorted(running))} has not stopped within {patience:g} s; "
            "the client keeps the lock until it does"
        )
        return False
    await await_settled(sessions)
    return True


async def await_settled(sessions: Collection[Session]) -> None:
    for session in sessions:
        if session.tokens and not session.tether.is_block and not session.closing:
            # Its holder is often the caller, so only a minimum that the client keeps is awaited.
            await session.settled.wait_async_for(session.keep_until - clock())
        else:
            await session.settled.wait_async()
        if session.revokes:
            await session.revoked.wait_async()
