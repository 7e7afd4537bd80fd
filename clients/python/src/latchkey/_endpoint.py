"""The validated address of a node."""

import posixpath
import re
import urllib.parse
from collections.abc import Iterable
from dataclasses import dataclass

from ._engine import log


@dataclass(frozen=True)
class Endpoint:
    url: str
    secure: bool
    host: str  # in ASCII
    port: int
    prefix: str  # of all paths

    @property
    def server_name(self) -> str:
        """The host as a certificate names it: without an IPv6 zone or the final dot of an absolute name."""
        return self.host.partition("%")[0].removesuffix(".")

    @property
    def authority(self) -> str:
        host = f"[{self.server_name}]" if ":" in self.host else self.host
        return host if self.port == (443 if self.secure else 80) else f"{host}:{self.port}"


class _InvalidHost(ValueError):
    """No lookup can resolve the host, as after a failed substitution in a template."""


def parse_endpoints(texts: Iterable[str], require_tls: bool) -> list[Endpoint]:
    """Skip an invalid host name like an unreachable node, unless no endpoint remains."""
    parsed, skipped = [], []
    for text in texts:
        try:
            parsed.append(_parse(text, require_tls))
        except _InvalidHost as error:
            skipped.append(str(error))
    if not parsed:
        raise ValueError(skipped[0] if skipped else "at least one endpoint is required")
    for message in skipped:
        log.warning("skipping %s", message)
    return parsed


def _parse(endpoint: str, require_tls: bool) -> Endpoint:
    text = endpoint.strip()
    if "://" not in text:
        text = ("https://" if require_tls else "http://") + text
    if text.split("/")[2].rpartition("@")[0]:
        raise ValueError("an endpoint must not contain credentials; pass user and password")
    try:
        url = urllib.parse.urlsplit(text)
        # urlsplit rejects a space or sign before the port.
        port = url._replace(netloc=re.sub(r":\s*\+?(\d+)\s*$", r":\1", url.netloc)).port
    except ValueError as error:
        raise ValueError(f"invalid endpoint {endpoint!r}: {error}") from None
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError(f"invalid endpoint {endpoint!r}: use HOST:PORT or an http or https URL")
    secure = url.scheme == "https"
    if require_tls and not secure:
        raise ValueError(f"endpoint {endpoint!r} does not use TLS, but tls is set")
    try:
        host = url.hostname.encode("idna").decode()
    except UnicodeError:
        host = ""
    if not re.fullmatch(r"[\w.:%~-]+", host):
        raise _InvalidHost(f"invalid endpoint {endpoint!r}: its host is not a DNS name or IP address")
    host = re.sub(r"%25(?=[A-Za-z])", "%", host)  # a URL escapes the separator of an IPv6 zone
    path = posixpath.normpath(url.path) if {".", ".."} & set(url.path.split("/")) else url.path
    prefix = urllib.parse.quote(path.rstrip("/"), safe="/%:@!$&'()*+,;=")
    return Endpoint(text.rstrip("/"), secure, host, port or (443 if secure else 80), prefix)
