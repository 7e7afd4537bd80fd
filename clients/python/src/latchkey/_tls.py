"""The `tls` argument of a client, and the TLS state of a connection."""

import contextlib
import os
import ssl
from collections.abc import Callable
from typing import Any

from ._engine import log
from ._workers import Offload

RECORD_BYTES = 16 << 10

# Returns the context for a new connection, or raises OSError.
ContextSource = Callable[[], ssl.SSLContext]


def context_source(tls: Any) -> ContextSource:
    """Released programs can also pass what httpx takes as `verify`."""
    # isinstance would reject a context that was created before gevent patched the ssl module.
    if hasattr(tls, "wrap_bio"):
        context: ssl.SSLContext = tls
    elif tls is None or tls is True or tls == "":
        context = ssl.create_default_context()
    elif tls is False:  # other falsy values must not disable the verification
        log.warning("tls=False disables certificate verification; pass an ssl.SSLContext that trusts your CA")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif isinstance(tls, str | os.PathLike):
        return _Authorities(os.fspath(tls))
    else:
        raise TypeError(f"tls must be an ssl.SSLContext or None, not {type(tls).__name__}")
    return lambda: context


class _Authorities:
    """A CA file or directory. It may be created or replaced after the client."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._context: ssl.SSLContext | None = None
        self._version: object = None

    def __call__(self) -> ssl.SSLContext:
        try:
            status = os.stat(self._path)
            version = status.st_ino, status.st_size, status.st_mtime_ns
            if self._context is None or version != self._version:
                if os.path.isdir(self._path):
                    self._context = ssl.create_default_context(capath=self._path)
                else:
                    self._context = ssl.create_default_context(cafile=self._path)
                self._version = version
        except OSError as error:
            if self._context is None:  # otherwise a holder reconnects with the last certificates
                raise OSError(f"cannot load CA certificates from {self._path!r}: {error}") from None
        return self._context


class Channel:
    """Encrypts one connection. asyncio's TLS transport would keep a buffer of 256 KiB for each."""

    def __init__(self, source: ContextSource, hostname: str) -> None:
        self._source, self._hostname = source, hostname
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject
        self._started = False
        self.ended = False  # whether the peer has closed the channel

    async def handshake(self, received: bytes, offload: Offload) -> tuple[bytes, bool]:
        """Return the bytes to send, and whether the handshake is complete."""
        self._incoming.write(received)
        done = await offload.run(self._step) if _may_block(self._source) else self._step()
        return self._outgoing.read(), done

    def _step(self) -> bool:
        if not self._started:
            self._tls = self._source().wrap_bio(
                self._incoming, self._outgoing, server_hostname=self._hostname
            )
            self._started = True
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def encrypt(self, data: bytes) -> bytes:
        """Return the records for the data, after any that the protocol itself has to send."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]
        return self._outgoing.read()

    def decrypt(self, received: bytes) -> bytes:
        self._incoming.write(received)
        parts = []
        with contextlib.suppress(ssl.SSLWantReadError):
            while part := self._tls.read(RECORD_BYTES):
                parts.append(part)
            self.ended = True
        return b"".join(parts)


def _may_block(source: ContextSource) -> bool:
    """Report whether a handshake reads the CA path, or runs code outside the ssl module."""
    if isinstance(source, _Authorities):
        return True
    context = source()
    code = context.wrap_bio, getattr(context, "sslobject_class", None)
    return any(getattr(one, "__module__", None) != "ssl" for one in code)
