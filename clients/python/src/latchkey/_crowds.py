"""Tells which of a client's waiters for one lock are far from its grant."""

import collections
import contextlib
import itertools
from collections.abc import Callable, Hashable, Iterator

# A waiter is far back if so many earlier waiters of its client wait for the same lock.
FRONT = 128


class Crowds:
    """The waiters of a client by lock, in the order of their arrival. Only the background thread uses it."""

    def __init__(self) -> None:
        self._waiters: dict[Hashable, collections.OrderedDict[object, None]] = {}

    @contextlib.contextmanager
    def joining(self, lock: Hashable) -> Iterator[Callable[[], bool]]:
        """Add a waiter for the context. The function reports whether it is far back."""
        crowd, waiter = self._waiters.setdefault(lock, collections.OrderedDict()), object()
        crowd[waiter] = None
        try:
            yield lambda: waiter not in itertools.islice(crowd, FRONT)
        finally:
            del crowd[waiter]
            if not crowd:
                del self._waiters[lock]
