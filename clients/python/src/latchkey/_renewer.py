"""Opens, renews and revokes the lease of a session, and explains its loss."""

import asyncio
import contextlib
import copy
import math
import random
from collections.abc import Callable

from ._calls import Rank
from ._claim import Claim, SessionId, Span, Tokens, renewal_time
from ._engine import Deferred
from ._errors import Error, LockLost, Unavailable
from ._idle import IdleSession
from ._lifetime import SAFE_SHARE, Lifetime, Pauses, clock
from ._pacing import MAX_RETRY_PAUSE, Lease, earlier
from ._reasons import LEASE_GONE, TAKEN, UNDIAGNOSED
from ._responses import CLOSE_SESSION, OPEN_SESSION, RENEW_SESSION, SESSION_NOT_FOUND, Json
from ._reuse_check import ReuseCheck, SessionEnded
from ._transport import Transport

# After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through.
RENEWALS_PER_TTL = 4
# Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare.
MAX_RENEWAL_INTERVAL = 4.0
# The age of a lease, in seconds, at which it gets a task that renews it. No renewal is due so soon.
RENEWER_DELAY = 0.1
# The share of its TTL for which a reused session is not renewed, so that the acquire can find a stray entry.
REUSE_DELAY = 0.05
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
        self.renewed = 0.0  # when the last successful renewal was sent
        self._granted_at = self._adopted_at = 0.0
        self._reuse_check: ReuseCheck | None = None  # the lifetimes of a reused session begin after it
        self._tasks: list[Deferred] = []
        self._renewed: dict[str, float] = {}  # when the last renewal of each remaining name was sent
        self._healthy_at = clock()  # when the lease was last extended; earlier failures explain no loss

    @property
    def may_last(self) -> bool:
        """Whether the lease has time left, even if its lifetime was ended."""
        return clock() < (self._adopted_at + self.ttl if self.lease.until == math.inf else self.lease.until)

    def granted(self, sent: float) -> None:
        """Record the time from which the lease counts after a grant. It ends the reuse check."""
        checking = self._reuse_check is not None
        if checking and clock() >= sent + self.ttl * SAFE_SHARE:
            raise SessionEnded(may_exist=True)
        if checking or sent > self.renewed:
            self._record(self.claim.names[0], sent)
        if checking:  # the first renewal may be too late for a holder
            self.stop()
            self._start(self.claim.names[0], RENEWER_DELAY)

    def hold(self, tokens: Tokens, now: float) -> None:
        """Record the grant. The renewals so far count for each of its names."""
        self._renewed = dict.fromkeys(self.claim.names, self._renewed[self.claim.names[0]])
        self._granted_at, self.tokens = now, tokens
        for name in self.claim.names[1:]:  # separately, so that a stalled renewal cannot hide a force-release
            self._start(name, self._renewed[name] + RENEWER_DELAY - now)

    def stop(self) -> None:
        """Cancel the renewals."""
        self._reuse_check = None
        while self._tasks:
            self._tasks.pop().cancel()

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

    async def open(self, reusable: bool) -> tuple[SessionId, float]:
        """Open a session and start its renewals. Return it with the seconds that its request took."""
        # A repeated attempt opens an extra session, which expires unused.
        request = {"ttl_ms": math.ceil(self.ttl * 1000), "lock_key": self.claim.names[0]}
        response = await self._transport.call(OPEN_SESSION, request, Rank.INITIAL)
        if clock() > response.sent + response.success()["ttl_ms"] / 1000 / 2:
            # An outage has delayed the response, and used up most of the lease.
            response = await self._transport.call(OPEN_SESSION, request)
        body = response.success()
        span = Span.parse(body["span"]) if reusable and body.get("span") else None
        self.session, self.ttl = SessionId(body["session_id"], response.cluster, span), body["ttl_ms"] / 1000
        self._record(self.claim.names[0], response.sent)
        self._start(self.claim.names[0], response.sent + RENEWER_DELAY - clock())
        return self.session, clock() - response.sent

    def adopt(self, idle: IdleSession) -> ReuseCheck:
        """Take over an idle session. The caller must acquire in the context of the result."""
        name, self._adopted_at = self.claim.names[0], clock()
        self.session, self.ttl, self.renewed = idle
        self._renewed[name] = idle.renewed
        self._reuse_check = ReuseCheck(self._transport, idle, name)
        # The grant renews the session, so in an overload an early renewal would only add to the load.
        remaining = idle.renewed + self.ttl * SAFE_SHARE - self._adopted_at
        due = earlier(min(remaining / 3, self.ttl / RENEWALS_PER_TTL))
        self._start(name, max(due, self.ttl * REUSE_DELAY))
        return self._reuse_check

    async def close(self, rank: Rank, lift: bool = False) -> None:
        """Close the session. With `lift`, also end its minimum holds."""
        if session := self.session:
            request: Json = {"session_id": session.id}
            if lift:
                request["lift"] = [{"lock_key": name} for name in self.claim.names]
            await self._transport.fetch(CLOSE_SESSION, request, rank, session.cluster)

    def _record(self, name: str, sent: float) -> None:
        """Any renewal extends the lease, but the holder relies on the oldest of its locks."""
        if self._reuse_check is not None:
            self._reuse_check.succeed()
            self._reuse_check = None
        self._renewed[name], self.renewed = max(sent, self._renewed.get(name, sent)), max(sent, self.renewed)
        before = self.lifetime.until
        self.lease.renewed(sent, self.ttl)
        self.lifetime.renewed(min(self._renewed.values()), self.ttl)
        if self.lifetime.until != before:  # of several locks, another one's renewal may still be failing
            self._healthy_at = clock()

    async def _await_renewal(self, sent: float) -> None:
        """Return when the next renewal is due. A slow server gets fewer, as far as the contract allows."""
        took, jitter = clock() - sent, random.random()
        interval = min(MAX_RENEWAL_INTERVAL, self.ttl / RENEWALS_PER_TTL)
        while True:
            if self.tokens:
                start = max(sent + min(took, MAX_RENEWAL_INTERVAL / 4), self._granted_at)
            else:
                start = sent + 2 * took  # the grant may be on its way
            latest = min(start + MAX_RENEWAL_INTERVAL, sent + self.ttl / RENEWALS_PER_TTL)
            if (left := self._transport.renewals.schedule(latest, interval, jitter) - clock()) <= 0:
                return
            await asyncio.sleep(min(left, MAX_RENEWAL_INTERVAL))

    def _start(self, name: str, delay: float) -> None:
        """Renew the lease through one name, until that is lost or the renewals are stopped."""
        session = self.session
        assert session is not None
        self._tasks.append(Deferred(self._transport.engine, delay, lambda: self._renew(session, name)))

    async def _renew(self, session: SessionId, name: str) -> None:
        if self._reuse_check is None:
            await self._await_renewal(self._renewed[name])
        while True:
            sent = self._renewed[name]
            until = sent + self.ttl * SAFE_SHARE if self.lifetime.remaining() else self.lease.until
            lease = Lease(self.ttl, until - clock())
            if self.tokens:  # renewing a lock renews its session, and also checks that the lock is still held
                body, rank = self.claim.identify(name, self.tokens[name]), Rank.HOLDER
            else:
                body, rank = {"session_id": session.id}, Rank.WAITER
            try:
                sent = renewal_time(await self._transport.renewals.renew(body, lease, rank, session.cluster))
            except LockLost as error:
                return await self._lose(session, name, error)
            except Error as error:
                # The lease still runs, so only the lifetime decides when to give up.
                self._transport.record_failure(str(error), error.code)
                self._transport.report_renewal(copy.copy(error))
                await asyncio.sleep(min(earlier(MAX_RETRY_PAUSE), lease.pace(0)))
                continue
            self._record(name, sent)
            await self._await_renewal(sent)

    async def _lose(self, session: SessionId, name: str, error: LockLost) -> None:
        """Tell the holder to stop. Its other locks are renewed until it releases them."""
        if self._reuse_check is not None:
            return self._reuse_check.fail(SessionEnded(may_exist=False))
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
        if error.code == SESSION_NOT_FOUND or not self.tokens:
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
