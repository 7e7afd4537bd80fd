"""The client for threaded code."""

import asyncio
import contextlib
import os
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Self, TypeVar, Unpack

from ._async import DEFAULT_ENDPOINT, AsyncClient, AsyncGrant, BaseGrant, LockOptions, log
from ._errors import Error

T = TypeVar("T")


class Grant(BaseGrant):
    """A lock that a Client has acquired. Safe for use from any thread."""

    def __init__(self, client: "Client", grant: AsyncGrant) -> None:
        super().__init__(grant.name, grant.token, grant._session)
        self._client = client
        self._grant = grant

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the lock is no longer held, and return True; return False after the timeout."""
        return not self.held or self._session.ended_for_threads.wait(timeout) or not self.held

    def release(self) -> None:
        """Release the lock. It is idempotent. After an error, the lock ends with its lease."""
        with contextlib.suppress(_Closed):  # closing has released it
            self._client._run(self._grant.release)


class _Closed(Error):
    pass


class Client:
    """Acquires locks from threaded code. The arguments are those of AsyncClient.

    Any number of threads may share a client. Its first use starts one background thread, which sends
    all requests and renewals.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str | None = None,
        request_timeout: float = 10.0,
    ) -> None:
        self._client = AsyncClient(
            endpoints, tls=tls, user=user, password=password, request_timeout=request_timeout
        )
        self._mutex = threading.Lock()
        self._closed = False
        self._background: _Background | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Release all locks, fail the acquires in progress, and stop the background thread."""
        if self._forked():
            return  # the locks belong to the parent
        with self._mutex:
            background, self._background, self._closed = self._background, None, True
        if background is not None:
            background.stop()

    @contextlib.contextmanager
    def lock(self, name: str, **options: Unpack[LockOptions]) -> Iterator[Grant]:
        """Hold a lock for a `with` block. The options are those of `AsyncClient.acquire`.

        A thread cannot be interrupted, so call `grant.check()` between the steps of long work. If the
        lock was lost, leaving the block raises LockLost.
        """
        grant = self.acquire(name, **options)
        try:
            yield grant
            if not grant._session.released:
                grant.check()
        finally:
            try:
                grant.release()
            except Error as error:
                log.warning("cannot release lock %r; it will expire: %s", name, error)

    def acquire(self, name: str, **options: Unpack[LockOptions]) -> Grant:
        """Wait for a lock, and renew it until it is released. See `AsyncClient.acquire`."""
        tasks: list[asyncio.Task[Any] | None] = []
        grants: list[AsyncGrant] = []
        abandoned = threading.Event()

        async def acquire() -> Grant:
            if abandoned.is_set():
                raise asyncio.CancelledError
            tasks.append(asyncio.current_task())
            grants.append(await self._client.acquire(name, **options))
            return Grant(self, grants[0])

        async def abandon() -> None:
            if grants:
                grants[0]._session.close("the acquire was interrupted")
            elif tasks and tasks[0] is not None:
                tasks[0].cancel()

        try:
            return self._run(acquire)
        except Error:
            raise
        except BaseException:
            # After KeyboardInterrupt or a signal handler's exception, nobody would release the lock.
            abandoned.set()
            with contextlib.suppress(_Closed):
                self._run(abandon)
            raise

    def _forked(self) -> bool:
        background = self._background
        return background is not None and background.pid != os.getpid()

    def _run(self, function: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if self._forked():
            raise Error("the client was used before fork(); create a new Client in the child process")
        with self._mutex:
            if self._closed:
                raise _Closed("the client is closed")
            if self._background is None:
                self._background = _Background(self._client)
            future = asyncio.run_coroutine_threadsafe(function(), self._background.loop)
        return future.result()


class _Background:
    """A thread that runs an AsyncClient's event loop."""

    def __init__(self, client: AsyncClient) -> None:
        self.pid = os.getpid()
        self.loop = asyncio.new_event_loop()
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=self._main, args=(client,), name="latchkey", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def _main(self, client: AsyncClient) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(self._serve(client))

    async def _serve(self, client: AsyncClient) -> None:
        await self._stop.wait()
        await client.close()
        # Let the calls of other threads fail with their own errors instead of being cancelled.
        if calls := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(calls, timeout=1)
