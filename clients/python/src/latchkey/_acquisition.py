"""Acquires a claim on an idle session, or on a new one. See docs/design/session-reuse.md."""

from collections.abc import Callable

from ._calls import Rank
from ._claim import SessionId, Tokens
from ._errors import LockLost
from ._idle import IdleSession, IdleSessions
from ._lifetime import SAFE_SHARE, clock
from ._renewer import Renewer
from ._responses import SESSION_BUSY, SESSION_NOT_FOUND, Json
from ._reuse_check import SessionEnded
from ._transport import Transport

# The share of its TTL after a renewal in which an acquire need not renew the session.
FRESH = 0.01


class Acquisition:
    """Gives a renewer its session, and calls `on_open` if that is new. It runs on the background thread."""

    def __init__(
        self, transport: Transport, idle: IdleSessions, renewer: Renewer, on_open: Callable[[], None]
    ) -> None:
        self._transport, self._idle, self._renewer, self._on_open = transport, idle, renewer, on_open
        self._claim = renewer.claim

    async def run(self) -> Tokens:
        if self._claim.reuses_session:
            try:
                idle = self._idle.take(self._claim.names[0], self._claim.ttl)
                if idle and self._transport.clusters.trusts(idle.session.cluster):
                    try:
                        return await self._reuse(idle)
                    except SessionEnded as ended:
                        await self._discard(ended.may_exist)
                return await self._open(reusable=True)
            except LockLost as error:
                if error.code != SESSION_BUSY:
                    raise
            await self._discard(may_exist=True)
        return await self._open(reusable=False)

    async def _reuse(self, idle: IdleSession) -> Tokens:
        await self._transport.await_turn()
        check = self._renewer.adopt(idle)
        try:
            with check:
                return await self._acquire(idle.session, self._transport.pacing.latency)
        except LockLost as error:
            if not check.passed and error.code == SESSION_NOT_FOUND:
                raise SessionEnded(may_exist=False) from None
            if not check.passed and clock() >= idle.renewed + idle.ttl * SAFE_SHARE:
                raise SessionEnded(may_exist=True) from None
            raise

    async def _open(self, reusable: bool) -> Tokens:
        session, took = await self._renewer.open(reusable)
        self._on_open()
        return await self._acquire(session, took)

    async def _acquire(self, session: SessionId, took: float) -> Tokens:
        renewer, clusters = self._renewer, self._transport.clusters
        await clusters.admit(session.cluster, took)
        terms: Json = {}
        if session.span is not None:
            terms = {"sole_lock": True, "skip_renewal": clock() - renewer.renewed < renewer.ttl * FRESH}
        tokens, renewed = await self._claim.acquire(self._transport, session, terms)
        await clusters.admit(session.cluster, took)  # the wait may have been long
        renewer.granted(max(renewed, renewer.renewed))
        return tokens

    async def _discard(self, may_exist: bool) -> None:
        """Wait for the close, or the call could find the lock busy with the session's own entry."""
        self._renewer.stop()
        if may_exist:
            await self._renewer.close(Rank.INITIAL)
        self._renewer.session = None
