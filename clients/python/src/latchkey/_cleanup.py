"""Lifts the minimum hold of a claim under which no work has run, so that the work is not skipped."""

import asyncio
import itertools

from ._calls import Rank
from ._claim import Claim, SessionId
from ._errors import PermissionDenied, Unavailable
from ._keys import hold_keys
from ._lifetime import clock
from ._pacing import MAX_RETRY_PAUSE, earlier
from ._responses import CLOSE_SESSION, DELETE_RANGE
from ._transport import Transport

MAX_PENDING = 10_000


class Cleanups:
    """The pending cleanups of a client. Only the background thread uses it."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._pending: dict[asyncio.Task[None], Claim] = {}
        self._closed = False

    def start(self, claim: Claim, session: SessionId) -> asyncio.Task[None]:
        """Close a session and delete its hold keys. It outlasts any outage, as the hold keys do."""
        task = self._transport.engine.spawn(self._retry(claim, session))
        self._pending[task] = claim
        task.add_done_callback(self._finished)
        return task

    async def admit(self, claim: Claim) -> None:
        """Return when an acquire can no longer take the client's own hold key for a rival's."""
        if claim.hold_at_least and len(self._pending) >= MAX_PENDING:
            raise Unavailable(f"{MAX_PENDING} failed acquires still have to lift their minimum hold")
        names, began = set(claim.names), clock()
        if awaited := [task for task, other in self._pending.items() if not names.isdisjoint(other.names)]:
            _, unfinished = await asyncio.wait(awaited, timeout=self._transport.timeout)
            if unfinished:
                outage = self._transport.unavailable(self._transport.timeout, began)
                message = f"cannot lift the minimum hold of a failed acquire of {claim.label}: {outage}"
                raise Unavailable(message)._with_code(outage.code)

    async def close(self, deadline: float) -> None:
        """Wait for the pending cleanups until a time by clock(), and give up the rest."""
        if self._pending:
            await asyncio.wait(self._pending, timeout=max(0, deadline - clock()))
        self._closed = True
        for task in self._pending:
            task.cancel()
        if self._pending:
            await asyncio.wait(self._pending)

    async def _retry(self, claim: Claim, session: SessionId) -> None:
        for rank in itertools.chain([Rank.RELEASE], itertools.repeat(Rank.CLEANUP)):
            try:
                return await self._lift(claim, session, rank)
            except (Unavailable, PermissionDenied) as error:
                if self._closed or (isinstance(error, PermissionDenied) and not error._transient):
                    raise
            await asyncio.sleep(earlier(MAX_RETRY_PAUSE))

    async def _lift(self, claim: Claim, session: SessionId, rank: Rank) -> None:
        # A closed session starts no further minimum.
        await self._transport.fetch(CLOSE_SESSION, {"session_id": session.id}, rank, session.cluster)
        for name in claim.names:
            await self._transport.fetch(DELETE_RANGE, hold_keys(name, session.id), rank, session.cluster)

    def _finished(self, task: asyncio.Task[None]) -> None:
        claim = self._pending.pop(task)
        error = "the client is closed" if task.cancelled() else task.exception()
        if error is not None:
            self._transport.engine.warn(
                f"{claim.label} may stay busy for hold_at_least although no work has run; "
                f"force-release it to lift the minimum: {error}"
            )
