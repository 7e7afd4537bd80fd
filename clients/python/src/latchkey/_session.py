"""The lease of one acquire.

A session serves one acquire at a time. Closing it releases the lock, and also makes every delayed or
duplicated attempt of the acquire fail. A session without such attempts is kept for another acquire instead.

Telling the holder to stop ends only the session's `lifetime`. Its `lease` is renewed until the program ends
the hold, or until the client knows that it cannot see that end. The lease is then left to expire.
"""

import asyncio
import contextlib
import copy
import math

from ._acquisition import Acquisition
from ._calls import Rank
from ._claim import Claim, Tokens
from ._errors import Error, LockLost, NotAcquired, PermissionDenied, Unavailable
from ._flag import Flag, Result
from ._lifetime import Lifetime, clock
from ._reasons import (
    ABANDONED,
    CLOSED,
    FAILED,
    HOLD_LIMIT,
    INTERRUPTED,
    JOBS_LEFT,
    LOOP_ENDED,
    LOSSES,
    RELEASED,
    STOPS,
    TAKEN,
    loss_error,
)
from ._registry import Registry
from ._release import Releases
from ._renewer import RENEWALS_PER_TTL, Renewer
from ._tether import Tether
from ._timers import Alarm
from ._transport import Transport

# Bounds how late a skipped `__exit__` is noticed, or an expiry in a system suspend, which timers ignore.
CHECK_INTERVAL = 1.0
# Seconds for which the release after `hold_at_most` waits for a blocked event loop to cancel the holder.
NOTICE_TIMEOUT = 1.0


def until_check() -> float:
    """Return the seconds until the next check. All sessions share that wake-up."""
    return CHECK_INTERVAL - clock() % CHECK_INTERVAL


class Session:
    """Acquires a claim, and renews its lease until it is closed, lost or left to expire.

    Only the background thread may call `start` and `client_closed`. Any thread may call the other methods.
    """

    def __init__(
        self,
        transport: Transport,
        releases: Releases,
        claim: Claim,
        tether: Tether,
        registry: Registry["Session"],
    ) -> None:
        self._transport, self._releases, self._registry = transport, releases, registry
        self.engine, self.claim, self.tether = transport.engine, claim, tether
        # Invariant: `lease` does not end before `lifetime`.
        self.lifetime = Lifetime()  # the holder may work while it lasts
        self.lease = Lifetime()  # the client renews while it lasts
        self._renewer = Renewer(transport, claim, self.lifetime, self.lease, self._check)
        self.acquired: Result[Tokens] = Result()
        self.ended = Flag()  # set when the holder is told to stop
        self.settled = Flag()  # set when the client neither renews nor waits for a block
        self.revoked: Result[None] = Result()
        self.closing: str | None = None  # why the lease is to be revoked
        self.released = False  # by the holder, while it still held the lock
        self.left_held = False  # whether its block has exited while it held the lock, but has left jobs
        self.confirm_release = False  # whether a release first asks the server if the lock is still held
        self.refuted = False  # whether the answer is no, or the lock was lost during `hold_at_least`
        self.unconfirmed: Error | None = None  # why that question has no answer
        self.muted = False  # whether the end leaves a waiting caller blocked, because the process exits
        self.cancelled = False  # whether the client has cancelled the holder's task
        self.loop_notified: Flag | None = None  # set once the holder's event loop, if any, has seen the end
        self.keep_until = 0.0  # the end of `hold_at_least` by clock(), unless the server enforces it
        self._give_up_at = math.inf  # the end of `hold_at_most`, by clock()
        self._warn_at = math.inf  # the next warning about a holder that does not stop, by clock()
        self._since = clock()  # the start of the wait, and then of the hold
        self._expiring = self._aborted = self._revoking = self._started = False
        self._confirming = False  # whether the listener has to wait for the confirmation of the release
        self._held: float | None = None  # the seconds of the hold, once it has ended
        self._leak_warn_at: float | None = None  # when to warn that the grant was collected, by clock()
        self._acquiring: asyncio.Task[None] | None = None
        self._alarm = Alarm(self.engine.timers, self._check)

    @property
    def id(self) -> str | None:
        return self._renewer.session and self._renewer.session.id

    @property
    def ttl(self) -> float:
        return self._renewer.ttl

    @property
    def tokens(self) -> Tokens:
        return self._renewer.tokens

    @property
    def in_block(self) -> bool:
        """Whether the client is waiting for a block to end the hold."""
        return bool(self.tokens) and self.tether.is_block and not (self.closing or self.settled.is_set)

    @property
    def revokes(self) -> bool:
        """Whether the client has decided to revoke the lease, so that `revoked` will be set."""
        return bool(self.closing) or self._revoking

    @property
    def reason(self) -> str | None:
        """Why the lifetime has ended. A loss takes precedence over an earlier request to stop."""
        lost_since = not self.released and not self.lease.remaining() and self.lease.reason in LOSSES
        return self.lease.reason if lost_since and self.lifetime.reason in STOPS else self.lifetime.reason

    def renews(self, name: str) -> bool:
        """Report whether the client keeps the lock of this name until the program releases it."""
        return self._renewer.renews(name) and not (self.closing or self._expiring)

    def stop(self, reason: str) -> None:
        """Tell the holder to stop, and keep renewing."""
        self.lifetime.end(reason)
        self.engine.submit(self._check)

    def leave_to_expire(self, reason: str) -> None:
        """Tell the holder to stop, and end the renewals at `keep_until`. It can still release."""
        if any(map(self.renews, self.tokens)):
            self.engine.warn(f"keeping {self.claim.label} until its lease expires: {reason}")
        self.lifetime.end(reason)
        self._expiring = True
        self.engine.submit(self._check)

    def release(self) -> None:
        """Close the session on behalf of its holder."""
        if self.lifetime.remaining():
            self.released = True
        self._close(RELEASED)

    def release_after_jobs(self, succeeded: bool) -> Flag:
        """Tell an exited block's jobs to stop, and release after them. The flag is set with its result."""

        async def finish() -> None:
            try:
                if succeeded and self.left_held and self.confirm_release:
                    await self._confirm()
            finally:  # an earlier release would look like a force-release
                self.tether.jobs.then(self.release)

        self.left_held = bool(self.lifetime.remaining())
        self.tether.extend()
        self.stop(JOBS_LEFT)
        return self.engine.run(finish)

    def abort(self, reason: str = INTERRUPTED) -> None:
        """Close a session under which no work has started, so that `hold_at_least` does not apply."""
        self._aborted = True
        self._close(reason)

    def check_start(self) -> None:
        """Raise LockLost unless a block may start or resume its work. Unstarted work has no minimum."""
        if not self.lifetime.remaining():
            if not self._started:
                self.abort()
            raise self.lost()
        self._started = True

    def client_closed(self) -> None:
        self.lifetime.end(CLOSED)
        self._check()

    def lost(self) -> LockLost:
        if self.lifetime.inherited:
            return LockLost(f"{self.claim.label} is not held: a child does not inherit it across fork()")
        error = loss_error(self.claim.label, self.reason, bool(self.tokens), self._renewer.explain_expiry)
        return error._with_code(self._renewer.loss_code)

    def start(self) -> None:
        if self.lifetime.remaining():
            self._acquiring = self.engine.spawn(self._acquire())
        self._check()

    def _close(self, reason: str) -> None:
        """End the lifetime at `keep_until`, then revoke the lease. It is idempotent."""
        self.closing = reason
        self._end_after_minimum(self.lifetime, reason)
        self.engine.submit(self._check)

    def _end_after_minimum(self, lifetime: Lifetime, reason: str) -> None:
        if clock() < self.keep_until and not self._aborted:
            lifetime.end_at(self.keep_until, reason)
        else:
            lifetime.end(reason)

    def _check(self) -> None:
        """Act on the session's state, and schedule the next check."""
        self._alarm.set(math.inf)
        if self._revoking:
            return
        self._renewer.record_pause()
        self._check_holder()
        if (closing := self.closing) or self._expiring:
            self.tether.untie()
            self._end_after_minimum(self.lifetime, closing or RELEASED)
            self._end_after_minimum(self.lease, RELEASED)
        renewing, working = self.lease.remaining(), self.lifetime.remaining()
        if not working:
            self._announce_end()
        if working or (renewing and self.tokens):
            delay = self._check_in(min(working or renewing, self.ttl / RENEWALS_PER_TTL))
            return self._renewer.pauses.expect(delay)
        if self._acquiring is not None:
            self._acquiring.cancel()
        self._renewer.stop()
        if closing or not self.tokens or self._overdue():
            self._start_revoking()
        elif clock() < self.lease.until + self.ttl:
            self._check_in(self._give_up_at - clock())
        else:  # the lease has expired
            self._forget()
        if self._revoking or self._expiring or not self.in_block:
            self.settled.set()

    def _check_in(self, latest: float) -> float:
        delay = min(latest, until_check())
        self._alarm.set(self.engine.loop.time() + delay)
        return delay

    def _check_holder(self) -> None:
        label, exit_skipped = self.claim.label, self.tether.exit_skipped
        loop_closed = self.tether.caller.loop_closed
        if self.closing or self._expiring:  # read second, because `__exit__` runs before it is dropped
            return
        if self.tether.extended or self.tether.jobs.pending:  # a job outlives its statement and its loop
            exit_skipped = loop_closed = False
        if self.tether.grant is None and (exit_skipped or loop_closed):
            self.abort()  # nobody can receive the grant
        elif not self.tokens:
            return
        elif self.tether.is_block and loop_closed:
            self.leave_to_expire(LOOP_ENDED)
        elif exit_skipped:
            self._abandon()
        elif self.tether.leaked and self.lease.remaining():
            # The collector clears weak references before a finalizer can release.
            self._leak_warn_at = self._leak_warn_at or clock() + CHECK_INTERVAL
            if clock() >= self._leak_warn_at:
                self._leak_warn_at = math.inf
                self.engine.warn(
                    f"the grant of {label} was garbage-collected, but the lock is still held; "
                    "keep the grant and release it, or use a with block"
                )
        elif clock() >= self._warn_at and self.lease.remaining():
            self._warn_at = clock() + self.ttl
            self.engine.warn(f"still renewing {label}, whose holder was told to stop: {self.reason}")

    def _abandon(self) -> None:
        if self._held is None:
            self.engine.warn(f"releasing {self.claim.label}: {ABANDONED}")
            name, held = self.claim.names[0], clock() - self._since
            self._transport.events.emit(lambda listener: listener.abandoned(name, held))
        self._close(ABANDONED)

    def _overdue(self) -> bool:
        """Whether the holder has reached `hold_at_most`, which also applies after the last renewal."""
        return self.lease.reason == HOLD_LIMIT or (not self.closing and clock() >= self._give_up_at)

    def _forget(self) -> None:
        self.tether.untie()
        self._registry.forget(self, self.tokens)
        self.settled.set()

    def _announce_end(self) -> None:
        """Tell the holder at once, and the listener when the outcome is known. It is idempotent."""
        if not self.ended.is_set:
            self._warn_at = clock() + self.ttl
            self.ended.set()
            if not self.tokens:
                self._fail_acquire()
        awaits_release = not (self.closing or self._expiring) and self.reason not in LOSSES
        if not self.tokens or self._held is not None or awaits_release:
            return
        self._held = clock() - self._since
        if self.released and self.keep_until and self.reason in LOSSES and self.reason != HOLD_LIMIT:
            self.refuted = True
        self._confirming = self.released and self.confirm_release and not self.refuted
        if not self._confirming:
            self._report_end()

    def _fail_acquire(self) -> None:
        if not self.muted:
            self.acquired.fail(self.lost() if self.lifetime.reason else self._renewer.expired_wait())
        name, waited, cause = self.claim.names[0], clock() - self._since, self.acquired.error or self.lost()
        # A copy has no traceback, which would keep the caller's frames alive.
        error = (copy.copy(cause) if isinstance(cause, Error) else Error(repr(cause)))._naming(
            self.claim.label
        )
        self._transport.events.emit(lambda listener: listener.acquire_failed(name, waited, error))

    def _report_end(self) -> None:
        name, held = self.claim.names[0], self._held or 0.0
        if self.refuted or (not self.released and (self.reason in LOSSES or not self.closing)):
            error = self.lost()
            self._transport.events.emit(lambda listener: listener.lost(name, held, error))
        else:
            self._transport.events.emit(lambda listener: listener.released(name, held))

    async def _acquire(self) -> None:
        try:
            await self._releases.await_lifts(self.claim)
            tokens = await Acquisition(self._transport, self._releases.idle, self._renewer, self._check).run()
        except Exception as error:
            if self.lifetime.remaining():  # otherwise the error follows from the end of the lifetime
                self.acquired.fail(error)
            self.lifetime.end(FAILED)
            return self._check()
        if self.lifetime.remaining():
            self._begin_hold(tokens)
            self.acquired.succeed(tokens)
            self._check()

    def _begin_hold(self, tokens: Tokens) -> None:
        name, now = self.claim.names[0], clock()
        waited, self._since = now - self._since, now
        self._give_up_at = now + self.claim.hold_at_most
        self.lifetime.end_at(self._give_up_at, HOLD_LIMIT)
        self.lease.end_at(self._give_up_at, HOLD_LIMIT)
        if self.claim.hold_at_least and not self.claim.server_keeps_minimum:
            self.keep_until = now + self.claim.hold_at_least
        self._renewer.hold(tokens, now)
        self._registry.hold(self, tokens)
        self._transport.events.emit(lambda listener: listener.acquired(name, waited))

    def _start_revoking(self) -> None:
        self._revoking = True
        if self.claim.leaves_no_stray and isinstance(self.acquired.error, NotAcquired):
            self._releases.keep(self._renewer)
        lift = self.claim.may_have_minimum and (self._aborted or not self.tokens)
        task = self.engine.spawn(self._revoke(lift))
        if lift:  # before the caller can retry, because the retry has to wait for it
            self._releases.track_lift(self.claim, task)

    async def _revoke(self, lift: bool) -> None:
        if self._overdue() and self.loop_notified is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.loop_notified.wait_async(), NOTICE_TIMEOUT)
        released = False
        try:
            with self._transport.time_limit(self._transport.timeout):
                released = await self._end_hold()
                await self._renewer.close(Rank.RELEASE, lift)
        except Exception as error:
            if released or lift:  # the lock is free, or the lift logs its own failure
                self.revoked.succeed(None)
            self.revoked.fail(error)
            if not isinstance(error, Unavailable | PermissionDenied):
                raise
            await self._releases.keep_closing(self._renewer, lift)
        finally:
            self._forget()
            self.revoked.succeed(None)

    async def _end_hold(self) -> bool:
        """Release the lock by its token if that saves a request, and report whether that has freed it."""
        session = self._renewer.session
        by_token = bool(session and session.span and self.released and self.reason not in LOSSES)
        if self._confirming:
            try:
                return await self._confirm(by_token) and by_token
            finally:
                self._report_end()
        if by_token and self.claim.leaves_no_stray:
            with contextlib.suppress(Error):
                return await self._releases.ask_held(self._renewer, release=True)
        return False

    async def _confirm(self, release: bool = False) -> bool:
        """Turn the release into a loss if a lock was force-released after the last renewal."""
        try:
            if await self._releases.ask_held(self._renewer, release):
                return True
            if clock() >= self.lifetime.until:
                raise Error("its lease may have expired since")
            self.refuted, self.lifetime.reason = True, TAKEN
        except Error as error:
            self.unconfirmed = error
        return False
