"""Leaving a block reports a force-release that no renewal has noticed."""

import asyncio
import math

import pytest

import latchkey
from latchkey import _session

pytestmark = pytest.mark.usefixtures("no_renewals")


@pytest.mark.parametrize("early", [False, True], ids=["at the end", "early release"])
@pytest.mark.parametrize("options", [{}, {"shared": True}, {"capacity": 2}], ids=str)
def test_threads(server, client, name, options, early):
    with pytest.raises(latchkey.LockLost, match="force-released"):  # noqa: SIM117
        with client.lock(name, ttl=600, **options) as grant:
            server.force_release(name, grant.token)
            rival = client.acquire(name, **options)
            if early:
                grant.release()
    assert server.tokens(name) == [rival.token]


def test_asyncio(server, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as client, client.lock(name, ttl=600) as grant:
            server.force_release(name, grant.token)

    with pytest.raises(latchkey.LockLost, match="force-released"):
        asyncio.run(main())


def test_busy_event_loop_gets_no_cancellation(server, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as client, client.lock(name, ttl=600) as grant:
            server.force_release(name, grant.token)
            asyncio.get_running_loop().call_soon(grant._session.revoked.wait)

    with pytest.raises(latchkey.LockLost, match="force-released"):
        asyncio.run(main())


def test_exception_of_the_block_takes_precedence(server, client, name):
    with pytest.raises(KeyError), client.lock(name, ttl=600) as grant:
        server.force_release(name, grant.token)
        raise KeyError


def test_expiry_after_the_block_is_no_loss(server, client, name, monkeypatch, caplog):
    with client.lock(name, ttl=600) as grant:
        server.post("/api/v1/sessions/close", session_id=grant._session.id)
        monkeypatch.setattr(_session, "clock", lambda: math.inf)  # the response comes late
    assert "cannot confirm" in caplog.text
