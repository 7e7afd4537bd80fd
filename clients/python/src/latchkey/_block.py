"""The start and end of a block that holds a lock."""

import functools
import inspect
import weakref
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass
from types import FrameType
from typing import Any, TypeVar

from ._caller import Caller
from ._claim import Claim
from ._core import BaseClient
from ._errors import Error, disambiguate
from ._flag import Flag
from ._frames import block_anchor
from ._grant import AsyncGrant, BaseGrant, Grant, acquire, acquire_async
from ._jobs import Jobs
from ._reasons import JOBS_UNKNOWN, LOOP_ENDED
from ._request import LockOptions, LockRequest, Names
from ._session import Session
from ._tether import StatementTether, Tether, Tethered, exit_method

F = TypeVar("F", bound=Callable[..., Any])
NewClaim = Callable[[], Claim]

_own_acquires: list[object] = []


def overridable(method: F) -> F:
    """Mark a client's `acquire`. Blocks call its replacement, which may for example add a prefix to names."""
    _own_acquires.append(method)
    return method


def _is_override(method: object) -> bool:
    return getattr(method, "__func__", None) not in _own_acquires


@dataclass(frozen=True)
class LockCall:
    """The NewClaim for the arguments of `lock`."""

    name: Names
    options: LockOptions

    def __call__(self) -> Claim:
        return LockRequest(self.name, **self.options)


def lock_call(client: BaseClient, name: Names, options: LockOptions) -> LockCall:
    """Reject a bare `@client.lock`, which would replace the function by a decorator and never run it.

    The acquire validates everything else. An override of `acquire` may accept any name.
    """
    if callable(name) and not isinstance(name, Iterable) and not _is_override(client.acquire):
        raise TypeError(
            'the lock name is missing: write @client.lock("name") or @client.skip_if_busy("name")'
        )
    return LockCall(name, options)


class _Block(Tethered):
    _grant: BaseGrant
    _jobs: Jobs
    _used = False

    def __init__(self, client: BaseClient, new_claim: NewClaim) -> None:
        self._client, self._new_claim = client, new_claim

    def _use(self, caller: Caller, entering: FrameType | None) -> Tether:
        # Two blocks would share _grant, and one would release the other's lock.
        if self._used:
            raise RuntimeError("this lock object was already used; call lock() for each block")
        self._used = True
        return StatementTether(caller, self, block_anchor(entering))

    def _override(self) -> Callable[[], Any] | None:
        """Return the call of `acquire`, if a subclass or a patch has replaced that method."""
        call, method = self._new_claim, self._client.acquire
        if not isinstance(call, LockCall) or not _is_override(method):
            return None
        return functools.partial(method, call.name, **call.options)

    def _begin(self, grant: BaseGrant, tether: Tether) -> None:
        self._grant, self._jobs = grant, tether.jobs
        tether.enter()
        tether.jobs.begin(grant._session.claim, self._client._settings.endpoints)
        grant._session.confirm_release = grant._session.claim.confirms_release

    def _start_leaving(self, error: BaseException | None) -> Flag | None:
        """Start the release, unless a job may still be working. Return the flag to wait for, if any."""
        session, jobs = self._grant._session, self._jobs
        interrupted = error is not None or session.cancelled is True
        jobs.end(failed=interrupted and not isinstance(error, GeneratorExit))
        leased = session.lease.remaining()
        if isinstance(error, GeneratorExit) and session.tether.caller.loop_closed is True:
            _expire_after(jobs, session, LOOP_ENDED)  # the garbage collector is closing a pending task
        elif leased and interrupted and not jobs.complete:
            _expire_after(jobs, session, JOBS_UNKNOWN)
        elif leased and jobs.pending:
            confirmed = session.release_after_jobs(succeeded=error is None)
            return confirmed if error is None and session.engine.can_be_awaited else None
        elif self._grant._start_release():
            return session.revoked
        return None

    def _end(self, awaited: Flag | None, error: BaseException | None) -> None:
        session = self._grant._session
        if awaited:
            self._grant._warn_unconfirmed()
        if awaited is session.revoked:
            try:
                session.revoked.get()
            except Error as failure:
                self._grant._warn_unreleased(failure)
        if error is None:
            # The grant of a patched `acquire` can be a mock, whose attributes are all truthy.
            if session.refuted is True or not (session.released or session.left_held):
                raise session.lost()
        elif (replacement := disambiguate(error, session.claim.label)) is not error:
            raise replacement from replacement.__cause__


class Block(_Block):
    """Holds a lock for one `with` block, and raises LockLost at its end if the lock was lost."""

    def __enter__(self) -> Grant:
        tether = self._use(Caller(), inspect.currentframe())
        if override := self._override():
            grant: Grant = override()
            _retether(grant, tether)
        else:
            grant = acquire(self._client, self._new_claim(), tether)
        self._begin(grant, tether)
        return grant

    @exit_method
    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if awaited := self._start_leaving(error):
            awaited.wait()
        self._end(awaited, error)


class AsyncBlock(_Block):
    """Like Block, for `async with`. It does not interrupt the block."""

    async def __aenter__(self) -> AsyncGrant:
        tether = self._use(Caller.of_task(), inspect.currentframe())
        if override := self._override():
            if not self._client._asynchronous:
                raise TypeError("a Client that overrides acquire cannot lock an async def; use AsyncClient")
            grant: AsyncGrant = await override()
            _retether(grant, tether)
        else:
            grant = await acquire_async(self._client, self._new_claim(), tether)
        self._begin(grant, tether)
        return grant

    @exit_method
    def __aexit__(self, _type: object, error: BaseException | None, _tb: object) -> Coroutine[Any, Any, None]:
        # The statement drops this method before it awaits the result, so the release starts here.
        return self._leave(self._start_leaving(error), error)

    async def _leave(self, awaited: Flag | None, error: BaseException | None) -> None:
        if awaited:
            await awaited.wait_async()
        self._end(awaited, error)


def _expire_after(jobs: Jobs, session: Session, reason: str) -> None:
    """Renew for the known jobs, and then leave the lease to expire, because other work may still run."""
    session.tether.extend()
    session.stop(reason)
    jobs.then(lambda: session.leave_to_expire(reason))


def _retether(grant: BaseGrant, tether: Tether) -> None:
    """Tie a grant from `acquire` to a block."""
    tether.grant = weakref.ref(grant)
    session = grant._session
    session.tether = tether
    if not session.lifetime.remaining():  # a close may not have waited for this block
        session.abort()
        raise session.lost()
