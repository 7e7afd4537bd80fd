"""The wait of a call that closes a client or a candidate. It never affects when a lock ends."""

import asyncio
import contextlib
from collections.abc import Collection, Iterator

from ._engine import log
from ._errors import Error
from ._session import Session
from ._tether import Closer


async def await_stop(sessions: Collection[Session], closer: Closer) -> None:
    """Wait for the blocks and releases of sessions that were told to stop. Run it on the background thread.

    The client cannot see that a block waits for the closer. So it raises Error after the longest TTL.
    """
    blocks = [session for session in sessions if session.in_block]
    if any(session.tether.waits_for(closer) for session in blocks):
        # It waits for no other block either, because two blocks could wait for each other.
        return await await_settled(set(sessions).difference(blocks))
    patience = max((session.ttl for session in blocks), default=0)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(patience):
            await await_settled(blocks)
    if running := [session.claim.label for session in blocks if session.in_block]:
        raise Error(
            f"the work under {', '.join(sorted(running))} has not stopped within {patience:g} s; "
            "the client releases in the background when it has"
        )
    await await_settled(sessions)


async def await_settled(sessions: Collection[Session]) -> None:
    for session in sessions:
        await session.settled.wait_async()
        if session.revokes:
            await session.revoked.wait_async()


@contextlib.contextmanager
def sparing(raised: object) -> Iterator[None]:
    """Log the Error of a close if it would replace an exception. `raised` is the type that `__exit__` got."""
    try:
        yield
    except Error as error:
        if raised is None:
            raise
        log.warning("%s", error)
