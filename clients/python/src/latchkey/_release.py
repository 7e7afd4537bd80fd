"""Ends the hold of a session, and then keeps or closes the session. It runs on the background thread."""

import asyncio
import collections

from ._calls import Rank
from ._claim import Claim, SessionId, Tokens
from ._errors import Error, PermissionDenied, Unavailable
from ._idle import IdleSession, IdleSessions
from ._lifetime import clock
from ._pacing import MAX_RETRY_PAUSE, earlier
from ._renewer import Renewer
from ._responses import RELEASE, VALIDATE
from ._transport import Transport

MAX_LIFTS = 10_000


class Releases:
    """The state that outlasts a client's holds: its idle sessions, and the closes that lift a minimum hold.

    A claim under which no work has run must leave no minimum, or the work would be skipped.
    """

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self.idle = IdleSessions()
        self._lifts: dict[asyncio.Task[None], Claim] = {}
        self._lifting = collections.Counter[str]()  # their names
        self._closed = False

    async def ask_held(self, renewer: Renewer, release: bool) -> bool:
        """Report whether the locks are still held. With `release`, ask by releasing the only one."""
        session = renewer.session
        assert session is not None
        # Leave time to close the session. A release gets more, because its success makes that unnecessary.
        with self._transport.time_limit(self._transport.timeout * (0.9 if release else 0.5)):
            if release:
                return await self._release(renewer, session)
            return await _holds_all(self._transport, session.cluster, renewer.tokens)

    async def _release(self, renewer: Renewer, session: SessionId) -> bool:
        claim = renewer.claim
        request = claim.identify(claim.names[0], renewer.tokens[claim.names[0]])
        request |= {"request_id": claim.request_id, "session_id": session.id}
        response = await self._transport.call(RELEASE, request, Rank.RELEASE, session.cluster)
        held = not response.gone and bool(response.success()["held"])
        if held and claim.leaves_no_stray and not response.repeated:
            self.keep(renewer)
        return held

    def keep(self, renewer: Renewer) -> None:
        """Take a session from its renewer, which can then neither renew nor close it."""
        session, renewer.session = renewer.session, None
        if session is not None:
            self.idle.put(IdleSession(session, renewer.ttl, renewer.renewed), renewer.claim.ttl)

    async def keep_closing(self, renewer: Renewer, lift: bool) -> None:
        """Retry a close while the lease lasts. A lift outlasts any outage, as the minimum does."""
        while (not self._closed) if lift else renewer.may_last:
            await asyncio.sleep(earlier(MAX_RETRY_PAUSE))
            try:
                return await renewer.close(Rank.CLEANUP, lift)
            except Error as error:
                transient = error._transient if isinstance(error, PermissionDenied) else False
                if lift and not (transient or isinstance(error, Unavailable)):
                    raise
        if lift:
            raise Error("the client is closed")

    def track_lift(self, claim: Claim, task: asyncio.Task[None]) -> None:
        self._lifts[task] = claim
        self._lifting.update(claim.names)
        task.add_done_callback(self._lifted)

    async def await_lifts(self, claim: Claim) -> None:
        """Return when an acquire can no longer take the client's own minimum hold for a rival's."""
        if claim.hold_at_least and len(self._lifts) >= MAX_LIFTS:
            raise Unavailable(f"{MAX_LIFTS} failed acquires still have to lift their minimum hold")
        if self._lifting.keys().isdisjoint(claim.names):
            return
        names, began = set(claim.names), clock()
        awaited = [task for task, other in self._lifts.items() if not names.isdisjoint(other.names)]
        _, unfinished = await asyncio.wait(awaited, timeout=self._transport.timeout)
        if unfinished:
            outage = self._transport.unavailable(self._transport.timeout, began)
            message = f"cannot lift the minimum hold of a failed acquire of {claim.label}: {outage}"
            raise Unavailable(message)._with_code(outage.code)

    async def close(self, deadline: float) -> None:
        """Wait for the lifts until a time by clock(), and give up the rest."""
        if self._lifts:
            await asyncio.wait(self._lifts, timeout=max(0, deadline - clock()))
        self._closed = True
        for task in self._lifts:
            task.cancel()
        if self._lifts:
            await asyncio.wait(self._lifts)

    def _lifted(self, task: asyncio.Task[None]) -> None:
        claim = self._lifts.pop(task)
        for name in claim.names:
            self._lifting[name] -= 1
            if not self._lifting[name]:
                del self._lifting[name]
        if error := "the client is closed" if task.cancelled() else task.exception():
            self._transport.engine.warn(
                f"{claim.label} may stay busy for hold_at_least although no work has run; "
                f"force-release it to lift the minimum: {error}"
            )


async def _holds_all(transport: Transport, cluster: str | None, tokens: Tokens) -> bool:
    """Report whether all locks are held. A stalled response must not hide another lock's loss."""

    async def holds(name: str) -> bool:
        request = {"lock_key": name, "fencing_token": tokens[name]}
        return bool((await transport.fetch(VALIDATE, request, Rank.RELEASE, cluster))["valid"])

    if len(tokens) == 1:
        return await holds(*tokens)
    with transport.engine.spawning(map(holds, tokens)) as tasks:
        for task in asyncio.as_completed(tasks):
            if not await task:
                return False
    return True
