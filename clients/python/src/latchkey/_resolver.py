"""Name resolution without an executor, which the application can fill and the interpreter shuts down."""

import asyncio
import contextlib
import ipaddress
import socket
from typing import Any

from ._flag import Flag
from ._lifetime import clock
from ._native import original, start_thread
from ._workers import hang_timeout

Address = tuple[int, Any]  # a family and a socket address

# Seconds to wait for a lookup if the addresses of an earlier one are known.
PATIENCE = 0.05
# A lookup that has not returned after so many seconds may hang, so another starts.
LOOKUP_INTERVAL = 2.0


class Resolver:
    """Resolves one host. If a lookup is slow or fails, the last known addresses are used."""

    def __init__(self, host: str, port: int) -> None:
        self._host, self._port = host.encode(), port
        self._known: list[Address] = []
        self._lookup: Flag | None = None  # set when one of the latest lookups ends
        self._unanswered, self._repeat_at = 0, 0.0
        self._failure = ""
        self._turn = 0
        self._numeric = False
        if "%" not in host:  # only a lookup can resolve the name of an interface
            with contextlib.suppress(ValueError):
                family = socket.AF_INET if ipaddress.ip_address(host).version == 4 else socket.AF_INET6
                self._known, self._numeric = [(family, (host, port))], True

    async def addresses(self) -> list[Address]:
        """Return the addresses. Each call starts with another, so a retry avoids a frozen node."""
        known = await self.resolve()
        first = self._turn % len(known)
        self._turn += 1
        return known[first:] + known[:first]

    async def resolve(self) -> list[Address]:
        if not self._numeric:
            lookup = self._start_lookup()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PATIENCE if self._known else None):
                    await lookup.wait_async()
        if not (known := self._known):
            raise OSError(f"cannot resolve {self._host.decode()}: {self._failure}")
        return known

    def _start_lookup(self) -> Flag:
        if self._lookup is None or self._lookup.is_set:
            self._lookup, self._unanswered = Flag(), 0
        lookup = self._lookup
        if not self._unanswered or clock() > self._repeat_at:
            self._unanswered += 1
            self._repeat_at = clock() + hang_timeout(LOOKUP_INTERVAL, self._unanswered)
            try:
                start_thread(lambda: self._look_up(lookup))
            except RuntimeError as error:
                self._failure = str(error)
                lookup.set()
        return lookup

    def _look_up(self, done: Flag) -> None:
        try:
            # Unlike the socket module's wrapper, gevent and eventlet leave this function alone.
            found = original("_socket", "getaddrinfo")(self._host, self._port, 0, socket.SOCK_STREAM)
            addresses = [(family, address) for family, _, _, _, address in found]
            # A name server that rotates its records could cancel out the client's own rotation.
            if set(addresses) != set(self._known):
                self._known = addresses
        except OSError as error:
            self._failure = str(error)
        finally:
            done.set()
