"""Brings the end of a session to the application's event loop."""

import asyncio
from collections.abc import Callable

from ._flag import Flag
from ._session import Session, until_check


class Lookout:
    """Calls `on_end` and sets `ended` on the event loop that created it.

    It has a timer of its own. After a pause of the process, that timer fires before a task can resume,
    whereas the background thread may run later.
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.loop = loop = asyncio.get_running_loop()
        self.ended = asyncio.Event()
        self.on_end: Callable[[], object] | None = None
        self._timer: asyncio.Handle | None = None
        session.loop_notified = self._notified = Flag()
        session.ended.listen(lambda: loop.call_soon_threadsafe(self._check))
        self._check()

    def _check(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if remaining := self.session.lifetime.remaining():
            self._timer = self.loop.call_later(min(remaining, until_check()), self._check)
        elif not self.ended.is_set():
            # The block is interrupted first, because a task that waits for the end may resume it.
            if self.on_end is not None:
                self.on_end()
            self.ended.set()
            self._notified.set()
