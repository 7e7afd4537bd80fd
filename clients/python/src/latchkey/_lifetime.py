"""The client's lower bound on how long a lease lasts."""

import math
import os
import sys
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
    """Ends before a lease can have expired. Any thread may read or end it, and none takes a lock.

    It counts from when the last successful renewal was sent; the server counts from its arrival.
    Every read checks the clock, so a process that was paused sees the end before any timer fires.
    In a forked child it has always ended, because the child does not learn of a release.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        # Invariant: once _over is set, it stays set, even if a concurrent renewal raises `until`.
        self._over = False
        self.until = math.inf  # the earliest expiry by clock(); infinite until there is a lease
        self.reason: str | None = None  # why it was ended, unless it ran out
        self._limit: tuple[float, str | None] = math.inf, None  # a scheduled end, and its reason

    @property
    def inherited(self) -> bool:
        """Whether the lease belongs to the process that this one was forked from."""
        return self._pid != os.getpid()

    def remaining(self) -> float:
        until, (limit, reason) = self.until, self._limit
        remaining = min(until, limit) - clock()
        if not self._over and (remaining <= 0 or self.inherited):
            if limit <= until:
                self.reason = reason
            self._over = True
        return 0.0 if self._over else remaining

    def renewed(self, sent: float, ttl: float) -> None:
        """Record that the lease was granted or renewed. A lifetime that has ended stays ended."""
        self.remaining()  # records an end that has passed
        until = sent + ttl * SAFE_SHARE
        self.until = until if self.until == math.inf else max(self.until, until)

    def end_at(self, limit: float, reason: str) -> None:
        """Schedule the end for a time by clock(). It replaces the previous schedule."""
        if self.remaining():
            self._limit = limit, reason

    def end(self, reason: str) -> None:
        if self.remaining():
            self.reason = reason
            self._over = True


class Pauses:
    """Notices from a late timer that the background thread did not run. Any thread may call `explain`."""

    def __init__(self) -> None:
        self._due = math.inf
        self._longest = 0.0, 0.0  # the start and end of the longest recent delay, by clock()

    def expect(self, delay: float) -> None:
        self._due = clock() + delay

    def record(self, since: float) -> None:
        """Record how late the timer is. A delay that ended before `since` no longer matters."""
        (start, end), now = self._longest, clock()
        if end < since or now - self._due > end - start:
            self._longest = min(self._due, now), now
        self._due = math.inf

    def explain(self, since: float, until: float) -> str | None:
        """Describe a pause that took more than a quarter of the time between two readings of clock()."""
        for start, end in (self._due, clock()), self._longest:
            if min(end, until) - max(start, since) > (until - since) / 4:
                return describe_pause(end - start)
        return None


def describe_pause(seconds: float) -> str:
    return f"the process was paused, or its background thread did not run, for at least {seconds:.1f} s"
