"""The client's lower bound on how long a lease lasts."""

import sys
import threading
import time

# The share of a TTL that the client relies on. The rest covers clock drift.
SAFE_SHARE = 0.95


def clock() -> float:
    """Return monotonic seconds that include system suspend, during which leases keep running."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


class Lifetime:
    """Ends before a lease can have expired. Safe for use from any thread.

    It counts from when the last successful renewal was sent; the server counts from its arrival.
    Every read checks the clock, so a process that was paused sees the end before any timer fires.
    """

    def __init__(self, sent: float, ttl: float) -> None:
        self._mutex = threading.Lock()
        self._until = sent + ttl * SAFE_SHARE
        self.reason: str | None = None  # why it was ended, unless it ran out

    def remaining(self) -> float:
        with self._mutex:
            return self._remaining()

    def renewed(self, sent: float, ttl: float) -> None:
        """Record a successful renewal. A lifetime that has ended stays ended."""
        with self._mutex:
            if self._remaining() > 0:
                self._until = max(self._until, sent + ttl * SAFE_SHARE)

    def end(self, reason: str) -> None:
        with self._mutex:
            if self._remaining() > 0:
                self.reason = reason

    def _remaining(self) -> float:
        return 0.0 if self.reason is not None else max(0.0, self._until - clock())
