"""The start and end of a block that holds a lock."""

import functools
import inspect
import weakref
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import Any, TypeVar

from ._caller import Caller
from ._claim import Claim
from ._core import BaseClient
from ._errors import Error
from ._frames import block_anchor
from ._grant import AsyncGrant, BaseGrant, Grant, acquire, acquire_async
from ._request import LockOptions, LockRequest, Names
from ._tether import Tether, Tethered, exit_method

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

    def _use(self) -> None:
        # Two blocks would share _grant, and one would release the other's lock.
        if self._used:
            raise RuntimeError("this lock object was already used; call lock() for each block")
        self._used = True

    def _override(self) -> Callable[[], Any] | None:
        """Return the call of `acquire`, if a subclass or a patch has replaced that method."""
        call, method = self._new_claim, self._client.acquire
        if not isinstance(call, LockCall) or not _is_override(method):
            return None
        return functools.partial(method, call.name, **call.options)

    def _begin(self, grant: BaseGrant) -> None:
        self._grant = grant
        grant._session.confirm_release = not grant._session.claim.awaits_holder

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
        self._use()
        tether = Tether(Caller(), self, block_anchor(inspect.currentframe()))
        if override := self._override():
            grant: Grant = override()
            _retether(grant, tether)
        else:
            grant = acquire(self._client._core, self._new_claim(), tether)
        self._begin(grant)
        return grant

    @exit_method
    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if waiting := self._grant._start_release():
            self._grant._session.revoked.wait()
        self._end(waiting, error)


class AsyncBlock(_Block):
    """Like Block, for `async with`. It does not interrupt the block."""

    async def __aenter__(self) -> AsyncGrant:
        self._use()
        anchor = block_anchor(inspect.currentframe())
        if override := self._override():
            if not self._client._asynchronous:
                raise TypeError("a Client that overrides acquire cannot lock an async def; use AsyncClient")
            grant: AsyncGrant = await override()
            _retether(grant, Tether(Caller.of_task(), self, anchor))
        else:
            core, claim = self._client._core, self._new_claim()
            grant = await acquire_async(core, claim, Tether(Caller.of_task(), self, anchor))
        self._begin(grant)
        return grant

    @exit_method
    def __aexit__(self, _type: object, error: BaseException | None, _tb: object) -> Coroutine[Any, Any, None]:
        # The statement drops this method before it awaits the result, so the release starts here.
        return self._leave(self._grant._start_release(), error)

    async def _leave(self, waiting: bool, error: BaseException | None) -> None:
        if waiting:
            await self._grant._session.revoked.wait_async()
        self._end(waiting, error)


def _retether(grant: BaseGrant, tether: Tether) -> None:
    """Tie a grant from `acquire` to a block."""
    tether.grant = weakref.ref(grant)
    grant._session.tether = tether
