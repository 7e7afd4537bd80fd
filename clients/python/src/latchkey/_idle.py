"""The sessions that wait for their next lock. See docs/design/session-reuse.md."""

import collections
from typing import NamedTuple

from ._claim import SessionId, Span
from ._lifetime import clock

MAX_SESSIONS = 16_384
# The distinct pairs of a TTL and a span.
MAX_GROUPS = 256
# The share of its TTL for which a session is reused. After half, its renewal would cost a write.
MAX_AGE = 0.4


class IdleSession(NamedTuple):
    session: SessionId
    ttl: float  # the server's
    renewed: float  # when its last renewal was sent, by clock()

    def is_stale(self, now: float) -> bool:
        return now - self.renewed >= self.ttl * MAX_AGE


Group = tuple[float, Span]  # the TTL that the caller has asked for, and the span


class IdleSessions:
    """Neither renews nor closes a session, so a dropped one expires. Only the background thread uses it."""

    def __init__(self) -> None:
        # Invariant: no group is empty. The groups and their sessions are in the order of their last use.
        self._groups: dict[Group, collections.deque[IdleSession]] = {}
        self._count = 0

    def take(self, name: str, ttl: float) -> IdleSession | None:
        """Remove and return the most recently used session for a lock."""
        key, now = name.encode() + b"/", clock()
        while group := self._find(key, ttl):
            idle = self._groups[group].pop()
            self._removed(group)
            if not idle.is_stale(now):
                return idle
        return None

    def put(self, idle: IdleSession, ttl: float) -> None:
        """Keep a session that has a span and no queue entry."""
        assert idle.session.span is not None
        group, now = (ttl, idle.session.span), clock()
        sessions = self._groups.pop(group) if group in self._groups else collections.deque()
        sessions.append(idle)
        self._groups[group] = sessions
        self._count += 1
        while self._groups:
            group, sessions = next(iter(self._groups.items()))
            if (
                self._count <= MAX_SESSIONS
                and len(self._groups) <= MAX_GROUPS
                and not sessions[0].is_stale(now)
            ):
                return
            sessions.popleft()
            self._removed(group)

    def _find(self, key: bytes, ttl: float) -> Group | None:
        for group in reversed(self._groups):
            if group[0] == ttl and group[1].contains(key):
                return group
        return None

    def _removed(self, group: Group) -> None:
        self._count -= 1
        if not self._groups[group]:
            del self._groups[group]
