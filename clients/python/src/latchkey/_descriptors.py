"""The file descriptors that the clients of one process use."""

import contextlib
import errno
import os
import socket
import sys
import weakref

from ._native import original

if sys.platform != "win32":
    import resource

# The descriptors that are set aside, so that a holder can reconnect in a process that has run out of them.
RESERVE = 4
# The share of the process's descriptors that blocking requests may take.
BLOCKING_SHARE = 5 / 8
# The share that the extra renewals of one client may take.
RENEWAL_SHARE = 1 / 8
# The idle connections of one kind that an endpoint may keep: a share of the descriptors, and at least.
IDLE_SHARE = 1 / 32
MIN_IDLE = 16


def _limit() -> int:
    if sys.platform == "win32":
        return 512  # the limit of select()
    else:
        soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        return sys.maxsize if soft == resource.RLIM_INFINITY else soft


class Descriptors:
    """Creates sockets. Only the background thread uses it."""

    def __init__(self) -> None:
        self.blocking = 0  # the requests in flight that wait at the server
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self._reserve: list[int] = []
        self.refill()

    def may_block(self) -> bool:
        """Report whether another blocking request leaves enough descriptors for everything else."""
        return self.blocking < _limit() * BLOCKING_SHARE

    def for_renewals(self) -> int:
        """Return the number of descriptors that the extra renewals of one client may take."""
        return max(1, int(_limit() * RENEWAL_SHARE))

    def for_idle(self) -> int:
        """Return the number of idle connections of one kind that an endpoint may keep."""
        return max(MIN_IDLE, int(_limit() * IDLE_SHARE))

    def new_socket(self, family: int, vital: bool) -> socket.socket:
        """Return a non-blocking TCP socket. A vital one may use the reserve."""
        self.refill()
        while True:
            try:
                created: socket.socket = original("socket", "socket")(
                    family, socket.SOCK_STREAM, socket.IPPROTO_TCP
                )
            except OSError as error:
                if not (vital and self._reserve and error.errno in (errno.EMFILE, errno.ENFILE)):
                    raise
                os.close(self._reserve.pop())
            else:
                created.setblocking(False)
                self._sockets.add(created)
                return created

    def refill(self) -> None:
        with contextlib.suppress(OSError):
            while len(self._reserve) < RESERVE:
                self._reserve.append(os.open(os.devnull, os.O_RDONLY))

    def disown(self) -> None:
        """Close a forked child's copies, which would keep the parent's connections open."""
        for one in list(self._sockets):
            with contextlib.suppress(OSError):
                one.close()
        while self._reserve:
            with contextlib.suppress(OSError):
                os.close(self._reserve.pop())
