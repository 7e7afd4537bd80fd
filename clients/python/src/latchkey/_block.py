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
from ._errors import Error
from ._frames import block_anchor
from ._grant import AsyncGrant, BaseGrant, Grant, acquire, acquire_async
from ._pools import running_jobs
from ._reasons import LOOP_ENDED, THREAD_BUSY
from ._request import LockOptions, LockRequest, Names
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
        self._grant = grant
        tether.enter()
        grant._session.confirm_release = grant._session.claim.confirms_release

    def _end(self, waited: bool, error: BaseException | None) -> None:
        if waited:
            try:
                self._grant._end_release()
            except Error as failure:
                self._grant._warn_unreleased(failure)
        session = self._grant._session
        # The grant of a patched `acquire` can be a mock, whose attributes are all truthy.
        if error is None and (session.refuted is True or not session.released):
            raise session.lost()


class Block(_Block):
    """Holds a lock for one `with` block, and raises LockLost at its end if the lock was lost."""

    def __enter__(self) -> Grant:
        tether = self._use(Caller(), inspect.currentframe())
        if override := self._override():
            grant: Grant = override()
            _retether(grant, tether)
        else:
            grant = acquire(self._client._core, self._new_claim(), tether)
        self._begin(grant, tether)
        return grant

    @exit_method
    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if waiting := self._grant._start_release():
            self._grant._session.revoked.wait()
        self._end(waiting, error)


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
            grant = await acquire_async(self._client._core, self._new_claim(), tether)
        self._begin(grant, tether)
        return grant

    @exit_method
    def __aexit__(self, _type: object, error: BaseException | None, _tb: object) -> Coroutine[Any, Any, None]:
        # The statement drops this method before it awaits the result, so the release starts here.
        return self._leave(self._start_leaving(error), error)

    def _start_leaving(self, error: BaseException | None) -> bool:
        """Start the release, unless a thread of an interrupted block may still be working."""
        session = self._grant._session
        interrupted = error is not None or session.cancelled is True
        jobs = running_jobs() if interrupted and session.lease.remaining() else []
        if isinstance(error, GeneratorExit) and session.tether.caller.loop_closed:
            session.leave_to_expire(LOOP_ENDED)  # the garbage collector is closing a pending task
        elif own := [job.future for job in jobs if job.context and session.tether.surrounds(job.context)]:
            session.release_after(own)
        elif session.cancelled is True and any(job.context is None for job in jobs):
            session.leave_to_expire(THREAD_BUSY)
        else:
            return self._grant._start_release()
        return False

    async def _leave(self, waiting: bool, error: BaseException | None) -> None:
        if waiting:
            await self._grant._session.revoked.wait_async()
        self._end(waiting, error)


def _retether(grant: BaseGrant, tether: Tether) -> None:
    """Tie a grant from `acquire` to a block."""
    tether.grant = weakref.ref(grant)
    session = grant._session
    session.tether = tether
    if not session.lifetime.remaining():  # a close may have taken it for a grant without a block
        session.abort()
        raise session.lost()
