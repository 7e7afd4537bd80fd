"""The sessions of a client, with an index of the holders, so that an acquire need not scan the waiters."""

from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

S = TypeVar("S")


class Registry(Generic[S]):
    """Only the background thread changes it. Any thread may call `holders`."""

    def __init__(self, on_forget: Callable[[], None]) -> None:
        self.sessions: set[S] = set()
        self._holders: dict[str, set[S]] = {}
        self._on_forget = on_forget

    def holders(self, names: Iterable[str]) -> set[S]:
        """Return the sessions that were granted any of the names."""
        return set[S]().union(*[self._holders.get(name, ()) for name in names])

    def hold(self, session: S, names: Iterable[str]) -> None:
        for name in names:
            self._holders.setdefault(name, set()).add(session)

    def forget(self, session: S, names: Iterable[str]) -> None:
        """Remove a session and its names. It is idempotent."""
        self.sessions.discard(session)
        for name in names:
            holders = self._holders.get(name, set())
            holders.discard(session)
            if not holders:
                self._holders.pop(name, None)
        self._on_forget()
