"""The lease of one acquire.

Each acquire has a session of its own. Closing it releases the lock, and also makes every delayed or
duplicated attempt of the acquire fail, so none can take the lock again.
"""

import asyncio
import contextlib
import copy
import math
from collections.abc import Callable

from ._calls import Rank
from ._claim import Claim, Tokens, renew_session
from ._errors import Error, HoldLimitReached, LockLost, PermissionDenied, Unavailable
from ._flag import Flag, Result
from ._keys import hold_keys
from ._lifetime import SAFE_SHARE, Lifetime, clock
from ._pacing import MAX_RETRY_PAUSE, Lease, earlier
from ._responses import CLOSE_SESSION, DELETE_RANGE, OPEN_SESSION, RENEW_SESSION, VALIDATE
from ._tether import Tether
from ._transport import Transport

# After a quarter of the TTL and an outage of 55%, 15% remain for a renewal to get through.
RENEWALS_PER_TTL = 4
# Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare.
MAX_RENEWAL_INTERVAL = 4.0
# Bounds how late an abandoned lock is noticed, or the end after a system suspend, which timers do not count.
CHECK_INTERVAL = 1.0
# Seconds for which the release after `hold_at_most` waits for a blocked event loop to cancel the holder.
NOTICE_TIMEOUT = 1.0
# Seconds for which the notice of a loss waits for its cause.
DIAGNOSIS_TIMEOUT = 0.25

TAKEN = "it was force-released, or its lease ended"
HOLD_LIMIT = "it was held for hold_at_most"
RELEASED = "it was released"
ABANDONED = "its block was interrupted, or its grant was dropped and its thread ended or its task failed"
# The reasons that the application did not bring about. None stands for a lease that ran out.
LOSSES = (None, TAKEN, HOLD_LIMIT)


def until_check() -> float:
    """Return the seconds until the next check. All sessions share that wake-up."""
    return CHECK_INTERVAL - clock() % CHECK_INTERVAL


class Session:
    """Acquires a claim, and renews its lease until it is closed or lost.

    Any thread may call `release`, `close`, `abort` and `lost`. The rest run on the background thread.
    """

    def __init__(
        self, transport: Transport, claim: Claim, tether: Tether, forget: Callable[["Session"], None]
    ) -> None:
        self._transport, self._forget = transport, forget
        self.engine, self.claim, self.tether = transport.engine, claim, tether
        self.id: str | None = None
        self.ttl = claim.ttl  # the server's, once the session is open
        self.tokens: Tokens = {}
        self.lifetime = Lifetime()
        self.acquired = Result[Tokens]()
        self.ended = Flag()
        self.revoking = Flag()
        self.revoked = Result[None]()
        self.released = False  # by the holder, while it still held the lock
        self.confirm_release = False  # whether a release first asks the server if the lock is still held
        self.refuted = False  # whether the answer is no, or the lock was lost during `hold_at_least`
        self.unconfirmed: Error | None = None  # why that question has no answer
        self.muted = False  # whether the end leaves a waiting caller blocked, because the process exits
        self.abandoned = False
        self.left_to_expire = False  # whether closing only stops the renewals, because work may still run
        self.loop_notified: Flag | None = None  # set once the holder's event loop, if any, has seen the end
        self.keep_until = 0.0  # the end of `hold_at_least` by clock(), unless the server enforces it
        self._give_up_at = math.inf  # the end of `hold_at_most`, by clock()
        self._since = clock()  # the start of the wait, and then of the hold
        self._held = 0.0  # the seconds of the hold, once it has ended
        self._loss_code: str | None = None
        self._diagnosing = self._lease_gone = False
        self._renewed: dict[str, float] = {}  # when the last successful renewal of each name was sent
        self._healthy_at = self._since  # when the lease was last extended; earlier failures explain no loss
        self._closing = self._aborted = False
        self._confirming = False  # whether the listener has to wait for the confirmation of the release
        self._was_cut = False
        self._leaked_checks = 0  # the checks that have found the grant collected
        self._tasks: list[asyncio.Task[None]] = []
        self._timer: asyncio.TimerHandle | None = None

    def release(self) -> None:
        """Close the session on behalf of its holder."""
        if self.lifetime.remaining():
            self.released = True
        self.close(RELEASED)

    def close(self, reason: str) -> None:
        """End the lifetime at `keep_until`, then revoke the lease. It is idempotent."""
        if clock() < self.keep_until:
            self.lifetime.end_at(self.keep_until, reason)
        else:
            self.lifetime.end(reason)
        self._closing = True
        self.engine.submit(self._check)

    def abort(self, reason: str) -> None:
        """Close a session whose grant never reached the caller, so that `hold_at_least` does not apply."""
        self._aborted = True
        self.lifetime.end(reason)
        self.close(reason)

    def lost(self) -> LockLost:
        if self.lifetime.inherited:
            return LockLost(f"{self.claim.label} is not held: a child does not inherit it across fork()")
        failure, _ = self._transport.failure_since(self._healthy_at)
        reason = self.lifetime.reason or f"its lease was not renewed in time; last failure: {failure}"
        kind = HoldLimitReached if reason == HOLD_LIMIT else LockLost
        error = kind(f"{self.claim.label} is not held: {reason}")._with_code(self._loss_code)
        if self.lifetime.reason in (None, TAKEN):
            error.cause = "taken" if reason == TAKEN and not self._lease_gone else "expired"
        return error

    def start(self) -> None:
        if self.lifetime.remaining():
            self._tasks.append(self.engine.spawn(self._acquire()))
        self._check()

    def end(self, reason: str) -> None:
        """Announce the end. The lease stays until the session is closed, so the holder can stop first."""
        self.lifetime.end(reason)
        self._check()

    async def resign_after(self, stopped: Flag) -> None:
        """Close an ended leadership when its work has stopped, or after one TTL."""
        if not await stopped.wait_async_for(self.ttl):
            self.engine.warn(
                f"giving up {self.claim.label}, although its work has not stopped within {self.ttl:g} s"
            )
            self.left_to_expire = self.engine.exiting
        self.close(RELEASED)

    def _check(self) -> None:
        if self._diagnosing:
            return
        if self._timer is not None:
            self._timer.cancel()
        if self.lifetime.remaining() and not self._closing:
            self._check_tether()
        if remaining := self.lifetime.remaining():
            delay = CHECK_INTERVAL if self._was_cut or self._leaked_checks == 1 else until_check()
            self._timer = self.engine.loop.call_later(min(remaining, delay), self._check)
            return
        if not self.ended.is_set:
            self._announce_end()
        if not self.revoking.is_set:
            if self._closing or not self.tokens or self.tether.cut or self._overdue():
                self.revoking.set()
                self._cancel_tasks()
                self.engine.spawn(self._revoke())
            elif clock() < self.lifetime.until + self.ttl:
                self._timer = self.engine.loop.call_later(CHECK_INTERVAL, self._check)
            else:  # the lease has expired
                self._forget(self)

    def _check_tether(self) -> None:
        """Act at the second check: the collector clears weak references before a finalizer can release."""
        if self.tether.cut:
            if self._was_cut:
                self._abandon()
            self._was_cut = True
        elif self.tether.leaked:
            self._leaked_checks += 1
            if self._leaked_checks == 2:
                self.engine.warn(
                    f"the grant of {self.claim.label} was garbage-collected, but the lock is still held; "
                    "keep the grant and release it, or use a with block"
                )

    def _abandon(self) -> None:
        self.engine.warn(f"releasing {self.claim.label}: {ABANDONED}")
        self.abandoned = True
        if self.tokens:
            name, held = self.claim.names[0], clock() - self._since
            self._transport.events.emit(lambda listener: listener.abandoned(name, held))
        self.close(ABANDONED)

    def _overdue(self) -> bool:
        """Whether the holder has reached `hold_at_most`. After a loss, it may still have the other locks."""
        return self.lifetime.reason == HOLD_LIMIT or (not self._closing and clock() >= self._give_up_at)

    def _cancel_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _announce_end(self) -> None:
        if not self.claim.awaits_holder or self.lifetime.reason in LOSSES:
            self._cancel_tasks()
        self.ended.set()
        if not self.muted:
            outage = self._transport.unavailable(self.ttl, self._healthy_at)
            self.acquired.fail(self.lost() if self.lifetime.reason else outage)
        if not self.tokens:
            return self._report_failure()
        self._held = clock() - self._since
        if self.released and self.keep_until and self.lifetime.reason in (None, TAKEN):
            self.refuted = True
        self._confirming = self.released and self.confirm_release and not self.refuted
        if not self._confirming:
            self._report_end()

    def _report_failure(self) -> None:
        name, waited, cause = self.claim.names[0], clock() - self._since, self.acquired.error or self.lost()
        # A copy has no traceback, which would keep the caller's frames alive.
        error = copy.copy(cause) if isinstance(cause, Error) else Error(repr(cause))
        self._transport.events.emit(lambda listener: listener.acquire_failed(name, waited, error))

    def _report_end(self) -> None:
        name, held = self.claim.names[0], self._held
        if self.refuted or (not self.released and self.lifetime.reason in LOSSES):
            error = self.lost()
            self._transport.events.emit(lambda listener: listener.lost(name, held, error))
        else:
            self._transport.events.emit(lambda listener: listener.released(name, held))

    async def _acquire(self) -> None:
        first, *others = self.claim.names
        try:
            session_id, self._renewed[first] = await self._open()
            self._tasks.append(self.engine.spawn(self._renew(session_id, first)))
            self._check()
            tokens = await self.claim.acquire(self._transport, session_id)
        except Exception as error:
            self.acquired.fail(error)
            self.close("the acquire failed")
            return
        if self.lifetime.remaining():
            self._begin_hold(tokens)
            for name in others:  # separately, so that a stalled renewal cannot hide another's force-release
                self._renewed[name] = self._renewed[first]
                self._tasks.append(self.engine.spawn(self._renew(session_id, name)))
            self.acquired.succeed(tokens)
            self._check()

    def _begin_hold(self, tokens: Tokens) -> None:
        name, now = self.claim.names[0], clock()
        waited, self._since = now - self._since, now
        self._give_up_at = now + self.claim.hold_at_most
        self.lifetime.end_at(self._give_up_at, HOLD_LIMIT)
        if self.claim.hold_at_least and not self.claim.server_keeps_minimum:
            self.keep_until = now + self.claim.hold_at_least
        self.tokens = tokens
        self._transport.events.emit(lambda listener: listener.acquired(name, waited))

    async def _open(self) -> tuple[str, float]:
        # A repeated attempt opens an extra session, which expires unused.
        request = {"ttl_ms": math.ceil(self.ttl * 1000), "lock_key": self.claim.names[0]}
        response = await self._transport.call(OPEN_SESSION, request, Rank.INITIAL)
        if response.status == 400:  # an older server cannot place the session on the lock's shard
            del request["lock_key"]
            response = await self._transport.call(OPEN_SESSION, request)
        if clock() > response.sent + response.success()["ttl_ms"] / 1000 / 2:
            # An outage has delayed the response, and used up most of the lease.
            response = await self._transport.call(OPEN_SESSION, request)
        body = response.success()
        self.id, self.ttl = body["session_id"], body["ttl_ms"] / 1000
        self._extend(response.sent)
        return body["session_id"], response.sent

    def _extend(self, sent: float) -> None:
        before = self.lifetime.until
        self.lifetime.renewed(sent, self.ttl)
        if self.lifetime.until != before:  # of several locks, another one's renewal may still be failing
            self._healthy_at = clock()

    async def _await_renewal(self, sent: float) -> None:
        """Return when the next renewal is due. A slow server gets fewer, as far as the contract allows."""
        took, interval = clock() - sent, earlier(MAX_RENEWAL_INTERVAL)
        latest = sent + earlier(self.ttl / RENEWALS_PER_TTL)
        while True:
            if self.tokens:
                start = max(sent + min(took, MAX_RENEWAL_INTERVAL / 4), self._since)
            else:
                start = sent + 2 * took  # the grant may be on its way
            if (left := min(start + interval, latest) - clock()) <= 0:
                return
            await asyncio.sleep(min(left, MAX_RENEWAL_INTERVAL))

    async def _renew(self, session_id: str, name: str) -> None:
        sent = self._renewed[name]
        await self._await_renewal(sent)
        while True:
            lease = Lease(self.ttl, sent + self.ttl * SAFE_SHARE - clock())
            try:
                if self.tokens:
                    sent = await self.claim.renew(self._transport, session_id, lease, name, self.tokens[name])
                else:
                    sent = await renew_session(self._transport, session_id, lease, Rank.WAITER)
            except LockLost as error:
                return await self._lose(error)
            except Error as error:
                # The lease still runs, so only the lifetime decides when to give up.
                self._transport.record_failure(str(error), error.code)
                self._transport.report_renewal(copy.copy(error))
                await asyncio.sleep(min(earlier(MAX_RETRY_PAUSE), lease.pace(0)))
                continue
            self._renewed[name] = sent
            self._extend(min(self._renewed.values()))
            await self._await_renewal(sent)

    async def _lose(self, error: LockLost) -> None:
        """A rejected renewal does not tell a force-release from the end of the lease."""
        if not self.lifetime.remaining():
            return
        self._loss_code, self._lease_gone = error.code, error.code == "session_not_found"
        self.lifetime.end(TAKEN)
        if self.tokens and not self._lease_gone:
            self._diagnosing = True
            with contextlib.suppress(TimeoutError, Error):
                async with asyncio.timeout(DIAGNOSIS_TIMEOUT):
                    response = await self._transport.call(
                        RENEW_SESSION, {"session_id": self.id}, Rank.RELEASE
                    )
                    self._lease_gone = response.gone
            self._diagnosing = False
        self._check()

    async def _revoke(self) -> None:
        timeout, began = self._transport.timeout, clock()
        if self._overdue() and self.loop_notified is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.loop_notified.wait_async(), NOTICE_TIMEOUT)
        try:
            async with asyncio.timeout(timeout):
                if self._confirming:
                    await self._confirm(timeout / 2)  # the release must get its turn
                await self._send_close(Rank.RELEASE)
        except (TimeoutError, Unavailable):
            self.revoked.fail(self._transport.unavailable(timeout, began))
            await self._keep_revoking()
        except Exception as error:
            self.revoked.fail(error)
            if isinstance(error, PermissionDenied):
                await self._keep_revoking()
        self._forget(self)
        self.revoked.succeed(None)

    async def _keep_revoking(self) -> None:
        """Spare the next holder the rest of a long TTL after an outage or a denial."""
        while clock() < self.lifetime.until:
            await asyncio.sleep(earlier(MAX_RETRY_PAUSE))
            with contextlib.suppress(Error):
                return await self._send_close(Rank.CLEANUP)

    async def _send_close(self, rank: Rank) -> None:
        if self.id is not None and not self.left_to_expire:
            await self._transport.fetch(CLOSE_SESSION, {"session_id": self.id}, rank)
            if self.claim.may_have_minimum and (self._aborted or not self.tokens):
                # No work has started, so another host may run the job. A closed session starts no minimum.
                for name in self.claim.names:
                    await self._transport.call(DELETE_RANGE, hold_keys(name, self.id), rank)

    async def _confirm(self, timeout: float) -> None:
        """Turn the release into a loss if a lock was force-released after the last renewal."""
        began = clock()
        validations = (
            self._transport.fetch(VALIDATE, {"lock_key": name, "fencing_token": token}, Rank.RELEASE)
            for name, token in self.tokens.items()
        )
        try:
            with self.engine.spawning(validations) as tasks:
                for task in asyncio.as_completed(tasks, timeout=timeout):
                    if not (await task)["valid"]:
                        if clock() >= self.lifetime.until:
                            raise Error("its lease may have expired since")
                        self.refuted, self.lifetime.reason = True, TAKEN
                        return
        except TimeoutError:
            self.unconfirmed = self._transport.unavailable(timeout, began)
        except Error as error:
            self.unconfirmed = error
        finally:
            self._report_end()
