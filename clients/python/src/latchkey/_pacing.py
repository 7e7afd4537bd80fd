"""The delays of the retry policy in docs/design/clients.md, in seconds."""

import math
import random
from collections.abc import Callable
from typing import NamedTuple

from ._attempts import Refused, Transient

MIN_PATIENCE = 0.75
MAX_PATIENCE = 8.0
# The least patience and probe interval while a balancer may keep choosing a bad node.
WARY_PATIENCE = 0.25
PROBE_INTERVAL = 2.0
# For so long a client remembers a latency, a probe or a move.
MEMORY = 15.0
RETRY_PAUSE = 0.1
MAX_RETRY_PAUSE = 1.0
MAX_REFUSAL_PAUSE = 2.0
# The least share of a delay that `earlier` returns.
EARLIEST = 0.85


def earlier(delay: float) -> float:
    return delay * random.uniform(EARLIEST, 1)


def later(delay: float) -> float:
    return delay * random.uniform(1, 1.25)


class Lease(NamedTuple):
    """A lease at the start of its renewal."""

    ttl: float
    remaining: float

    def pace(self, elapsed: float) -> float:
        """Return the time until the renewal's next attempt."""
        return max(earlier((self.remaining - elapsed) / 3), self.ttl / 100, 0.05)


class Backoff:
    """Paces the retries of one request."""

    def __init__(self) -> None:
        self._pause, self._refusals = RETRY_PAUSE, 0

    def after(self, error: Transient) -> tuple[float, bool]:
        """Return the pause before the retry, and whether that goes to the next endpoint."""
        pause, self._pause = self._pause, min(2 * self._pause, MAX_REFUSAL_PAUSE)
        if not isinstance(error, Refused):
            return earlier(min(pause, MAX_RETRY_PAUSE)), True
        self._refusals += 1
        return later(max(pause, error.retry_after)), self._refusals % 3 == 0


class Pacing:
    """Decides when a client's calls are overdue, and when it may probe."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._latency = self._interval = 0.0
        self._observed = self._probed = self._moved = self._wary_until = -math.inf
        self._recent = math.inf, math.inf  # the last two latencies
        self.probe_at = -math.inf

    @property
    def latency(self) -> float:
        return self._latency if self._now() < self._observed + MEMORY else 0.0

    @property
    def steady_latency(self) -> float:
        """The latency without a single slow response, such as that to a large batch."""
        return min(self.latency, *self._recent)

    @property
    def patience(self) -> float:
        least = WARY_PATIENCE if self._now() < self._wary_until else MIN_PATIENCE
        return max(least, min(4 * self.latency, MAX_PATIENCE))

    def observe(self, took: float, patience: float) -> None:
        """Record a latency. The patience dates from the request, so that one stall counts once."""
        self._latency, self._observed = max(min(took, patience), self.latency / 2), self._now()
        self._recent = self._recent[1], took

    def probed(self) -> None:
        now = self._now()
        if now < self._probed + MEMORY:
            self._interval = min(2 * self._interval, MAX_PATIENCE)
        else:
            self._interval = WARY_PATIENCE if now < self._wary_until else PROBE_INTERVAL
        self._probed, self.probe_at = now, now + later(self._interval)

    def probe_lost(self, took: float) -> None:
        """No path was faster than one that took so long, so an equally slow call needs no probe."""
        self.probe_at = max(self.probe_at, self._now() + min(2 * took, MAX_PATIENCE))

    def moved(self, same_endpoint: bool) -> None:
        now = self._now()
        if same_endpoint or now < self._moved + MEMORY:  # every endpoint may be a balancer
            self._wary_until = now + MEMORY
        self._moved, self._probed, self.probe_at = now, -math.inf, -math.inf
