"""Reports what a client does."""

import asyncio
import contextlib
import inspect
from collections.abc import Callable

from ._engine import Engine
from ._errors import Error, LockLost
from ._workers import Workers

MAX_PENDING_EVENTS = 10_000
# Seconds for which a closing client waits for its listener.
FLUSH_TIMEOUT = 1.0


class Listener:
    """Receives the events of a client. Override the methods that you need.

    One thread calls them in order. `name` is a grant's `name`, and times are in seconds.
    This listener exports the waits with the package `prometheus_client`:

        WAIT = Histogram("lock_wait_seconds", "Time spent waiting for a lock", ["outcome"])

        class Metrics(latchkey.Listener):
            def acquired(self, name, waited):
                WAIT.labels("acquired").observe(waited)

            def acquire_failed(self, name, waited, error):
                WAIT.labels("failed").observe(waited)

        client = latchkey.Client(listener=Metrics())
    """

    def acquired(self, name: str, waited: float, /) -> None:
        """A lock or leadership was granted. Exactly one call of `released` or `lost` follows."""

    def acquire_failed(self, name: str, waited: float, error: Error, /) -> None:
        """An acquire timed out, failed or was cancelled."""

    def released(self, name: str, held: float, /) -> None:
        """The holder released the lock, or left its block."""

    def abandoned(self, name: str, held: float, /) -> None:
        """An exception such as KeyboardInterrupt has ended a `with` statement without a call of `__exit__`.

        The client is about to release the lock, so `released` follows.
        """

    def lost(self, name: str, held: float, error: LockLost, /) -> None:
        """The lock was force-released, may have expired, reached `hold_at_most`, or is left to expire."""

    def renewal_failed(self, error: Error, /) -> None:
        """An attempt to renew a lease failed or is overdue. The client retries."""

    def failover(self, endpoint: str, /) -> None:
        """The client has switched to the endpoint with this URL."""


def check_listener(listener: Listener | None) -> Listener | None:
    if listener is not None and not isinstance(listener, Listener):
        raise TypeError(f"listener must be an instance of latchkey.Listener, not {type(listener).__name__}")
    for name in vars(Listener):
        if inspect.iscoroutinefunction(getattr(type(listener), name, None)):
            raise TypeError(f"the listener's {name} runs on a thread, so it must not be an async def")
    return listener


class Events:
    """Queues the calls of a listener. Only the background thread uses it."""

    def __init__(self, engine: Engine, listener: Listener | None) -> None:
        self._engine, self._listener = engine, listener
        self._workers = Workers(engine, 1)
        self._dropping = False  # whether an event was dropped since the queue was last empty

    def emit(self, event: Callable[[Listener], None]) -> None:
        if (listener := self._listener) is None:
            return

        def deliver() -> None:
            try:
                event(listener)
            except BaseException as error:
                self._engine.warn(f"the listener raised {error!r}")

        if not self._workers.pending:
            self._dropping = False
        if self._workers.pending < MAX_PENDING_EVENTS:
            self._workers.submit(deliver)
        elif not self._dropping:
            self._dropping = True
            self._engine.warn(f"dropping events: the listener is {MAX_PENDING_EVENTS} events behind")

    @property
    def pending(self) -> bool:
        """Whether an event is undelivered. Any thread may read it."""
        return self._workers.pending > 0

    def close(self) -> None:
        self._workers.close()

    async def flush(self) -> None:
        """Wait briefly for the listener, so that a program that exits reports its last release."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FLUSH_TIMEOUT):
                await self._workers.idle.wait()
