"""Opens, renews and revokes the lease of a session, and explains its loss."""

import asyncio
import contextlib
import copy
import math
from collections.abc import Callable

from ._calls import Rank
from ._claim import Claim, SessionId, Tokens, renew_session
from ._engine import Deferred
from ._errors import Error, LockLost, Unavailable
from ._lifetime import SAFE_SHARE, Lifetime, Pauses, clock
from ._pacing import MAX_RETRY_PAUSE, Lease, earlier
from ._reasons import LEASE_GONE, TAKEN, UNDIAGNOSED
from ._responses import CLOSE_SESSION, OPEN_SESSION, RENEW_SESSION
from ._transport import Transport

# After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through.
RENEWALS_PER_TTL = 4
# Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare.
MAX_RENEWAL_INTERVAL = 4.0
# The age of a lease, in seconds, at which it gets a task that renews it. No renewal is due so soon.
RENEWER_DELAY = 0.1
# Seconds for which the notice of a loss waits for its cause, and the most that a high latency adds.
DIAGNOSIS_TIMEOUT = 0.25
MAX_DIAGNOSIS_LATENCY = 0.5


class Renewer:
    """Extends a session's two lifetimes, and ends them after a loss. It runs on the background thread."""

    def __init__(
        self,
        transport: Transport,
        claim: Claim,
        lifetime: Lifetime,
        lease: Lifetime,
        on_loss: Callable[[], None],
    ) -> None:
        self._transport, self._on_loss = transport, on_loss
        self.claim, self.lifetime, self.lease = claim, lifetime, lease
        self.session: SessionId | None = None
        self.ttl = claim.ttl  # the server's, once the session is open
        self.tokens: Tokens = {}
        self.loss_code: str | None = None
        self.pauses = Pauses()
        self._granted_at = 0.0
        self._renewed: dict[str, float] = {}  # when the last renewal of each remaining name was sent
        self._healthy_at = clock()  # when the lease was last extended; earlier failures explain no loss

    def hold(self, tokens: Tokens, now: float) -> None:
        """Record the grant. The renewals so far count for each of its names."""
        self._renewed = dict.fromkeys(self.claim.names, self._renewed[self.claim.names[0]])
        self._granted_at, self.tokens = now, tokens

    def renews(self, name: str) -> bool:
        return name in self._renewed and bool(self.lease.remaining())

    def record_pause(self) -> None:
        self.pauses.record(self._lease_began())

    def expired_wait(self) -> Unavailable:
        if pause := self._explain_pause():
            return Unavailable(f"the wait for {self.claim.label} has ended: {pause}")
        return self._transport.unavailable(self.ttl, self._healthy_at)

    def _lease_began(self) -> float:
        """Return when the last successful renewal was sent."""
        return self.lease.until - self.ttl * SAFE_SHARE

    def _explain_pause(self) -> str | None:
        pause = self.pauses.explain(self._lease_began(), self.lease.until)
        return pause and f"its lease was not renewed in time, because {pause}"

    def explain_expiry(self) -> str:
        if pause := self._explain_pause():
            return pause
        failure, _ = self._transport.failure_since(self._healthy_at)
        return f"its lease was not renewed in time; last failure: {failure}"

    async def open(self) -> tuple[SessionId, float]:
        """Open the session, and return it with the seconds that its request took."""
        # A repeated attempt opens an extra session, which expires unused.
        request = {"ttl_ms": math.ceil(self.ttl * 1000), "lock_key": self.claim.names[0]}
        response = await self._transport.call(OPEN_SESSION, request, Rank.INITIAL)
        if clock() > response.sent + response.success()["ttl_ms"] / 1000 / 2:
            # An outage has delayed the response, and used up most of the lease.
            response = await self._transport.call(OPEN_SESSION, request)
        body = response.success()
        self.session, self.ttl = SessionId(body["session_id"], response.cluster), body["ttl_ms"] / 1000
        self._extend(response.sent, response.sent)
        self._renewed[self.claim.names[0]] = response.sent
        return self.session, clock() - response.sent

    async def close(self, rank: Rank) -> None:
        if session := self.session:
            await self._transport.fetch(CLOSE_SESSION, {"session_id": session.id}, rank, session.cluster)

    async def keep_closing(self) -> None:
        """Spare the next holder the rest of a long TTL after an outage or a denial."""
        while clock() < self.lease.until:
            await asyncio.sleep(earlier(MAX_RETRY_PAUSE))
            with contextlib.suppress(Error):
                return await self.close(Rank.CLEANUP)

    def _extend(self, oldest: float, newest: float) -> None:
        """Any renewal extends the lease, but the holder relies on the oldest of its locks."""
        before = self.lifetime.until
        self.lease.renewed(newest, self.ttl)
        self.lifetime.renewed(oldest, self.ttl)
        if self.lifetime.until != before:  # of several locks, another one's renewal may still be failing
            self._healthy_at = clock()

    async def _await_renewal(self, sent: float) -> None:
        """Return when the next renewal is due. A slow server gets fewer, as far as the contract allows."""
        took, interval = clock() - sent, earlier(MAX_RENEWAL_INTERVAL)
        latest = sent + earlier(self.ttl / RENEWALS_PER_TTL)
        while True:
            if self.tokens:
                start = max(sent + min(took, MAX_RENEWAL_INTERVAL / 4), self._granted_at)
            else:
                start = sent + 2 * took  # the grant may be on its way
            if (left := min(start + interval, latest) - clock()) <= 0:
                return
            await asyncio.sleep(min(left, MAX_RENEWAL_INTERVAL))

    def start(self, session: SessionId, name: str) -> Deferred:
        """Renew the lease through one name, until that is lost or the result is cancelled."""
        delay = self._renewed[name] + RENEWER_DELAY - clock()
        return Deferred(self._transport.engine, delay, lambda: self._renew(session, name))

    async def _renew(self, session: SessionId, name: str) -> None:
        sent = self._renewed[name]
        await self._await_renewal(sent)
        while True:
            until = sent + self.ttl * SAFE_SHARE if self.lifetime.remaining() else self.lease.until
            lease = Lease(self.ttl, until - clock())
            try:
                if self.tokens:
                    sent = await self.claim.renew(self._transport, session, lease, name, self.tokens[name])
                else:
                    sent = await renew_session(self._transport, session, lease, Rank.WAITER)
            except LockLost as error:
                return await self._lose(session, name, error)
            except Error as error:
                # The lease still runs, so only the lifetime decides when to give up.
                self._transport.record_failure(str(error), error.code)
                self._transport.report_renewal(copy.copy(error))
                await asyncio.sleep(min(earlier(MAX_RETRY_PAUSE), lease.pace(0)))
                continue
            self._renewed[name] = sent
            self._extend(min(self._renewed.values()), sent)
            await self._await_renewal(sent)

    async def _lose(self, session: SessionId, name: str, error: LockLost) -> None:
        """Tell the holder to stop. Its other locks are renewed until it releases them."""
        reason = await self._diagnose(session, error)
        if self.lease.remaining():
            self.loss_code = error.code
            del self._renewed[name]
            self.lifetime.end(reason)
            if reason == LEASE_GONE or not self._renewed:
                self.lease.end(reason)
        self._on_loss()

    async def _diagnose(self, session: SessionId, error: LockLost) -> str:
        """A rejected renewal does not tell a force-release from the end of the lease."""
        if error.code == "session_not_found" or not self.tokens:
            return LEASE_GONE
        latency = min(2 * self._transport.pacing.latency, MAX_DIAGNOSIS_LATENCY)
        with contextlib.suppress(TimeoutError, Error):
            async with asyncio.timeout(DIAGNOSIS_TIMEOUT + latency):
                body = {"session_id": session.id}
                response = await self._transport.call(RENEW_SESSION, body, Rank.RELEASE, session.cluster)
            if response.gone:
                return LEASE_GONE
            response.success()
            return TAKEN
        return UNDIAGNOSED
