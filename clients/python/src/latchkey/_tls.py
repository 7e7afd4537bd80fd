"""The `tls` argument of a client. Released programs can also pass what httpx takes as `verify`."""

import os
import ssl
from collections.abc import Callable
from typing import Any

from ._engine import log

# Returns the context for a new connection, or raises OSError.
ContextSource = Callable[[], ssl.SSLContext]


def context_source(tls: Any) -> ContextSource:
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
        return _Authorities(os.fspath(tls)).context
    else:
        raise TypeError(f"tls must be an ssl.SSLContext or None, not {type(tls).__name__}")
    return lambda: context


class _Authorities:
    """A CA file or directory. It may be created or replaced after the client."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._context: ssl.SSLContext | None = None
        self._version: object = None

    def context(self) -> ssl.SSLContext:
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
