"""A connection pool without a size limit.

Each waiter occupies a connection. httpx's own pool examines all of them for every request, which
starves the renewals of a client with a few hundred waiters.
"""

import ssl
from typing import Any

import httpx

MAX_IDLE = 64


class Connections:
    """The connections to one endpoint, each in an httpx transport of its own."""

    def __init__(self, url: str, tls: ssl.SSLContext, connect_timeout: float) -> None:
        self.url = url
        self._tls = tls
        self._extensions = {"timeout": {"connect": connect_timeout}}
        self._idle: list[httpx.AsyncHTTPTransport] = []

    async def post(self, path: str, body: dict[str, Any], headers: dict[str, str]) -> httpx.Response:
        request = httpx.Request(
            "POST", self.url + path, json=body, headers=headers, extensions=self._extensions
        )
        connection = self._idle.pop() if self._idle else httpx.AsyncHTTPTransport(verify=self._tls)
        try:
            response = await connection.handle_async_request(request)
            await response.aread()
        except BaseException:
            await connection.aclose()
            raise
        if len(self._idle) < MAX_IDLE:
            self._idle.append(connection)
        else:
            await connection.aclose()
        return response

    async def close(self) -> None:
        while self._idle:
            await self._idle.pop().aclose()
