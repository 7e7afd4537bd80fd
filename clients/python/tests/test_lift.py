"""A claim under which no work has run leaves no minimum hold."""

import asyncio

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey._interrupt import Interruption
from latchkey._responses import ACQUIRE, CLOSE_SESSION

OUTAGE = 502, {}


@pytest.fixture
def host(server, endpoint, name):
    """A client whose claim was granted at the start of an outage."""

    def lose_response(request):
        server.http.post(ACQUIRE, json=request)
        return OUTAGE

    endpoint.responses |= {ACQUIRE: lose_response, CLOSE_SESSION: OUTAGE}
    with latchkey.Client(endpoint.address, request_timeout=1) as host:
        with pytest.raises(latchkey.Unavailable):
            host.acquire(name, ttl=2, timeout=0, hold_at_least=600)
        del endpoint.responses[ACQUIRE]
        yield host


def test_retry_fails_until_the_lift_is_done(server, endpoint, client, host, name):
    eventually(lambda: not server.tokens(name))  # the outage outlasts the lease
    with pytest.raises(latchkey.Unavailable, match="cannot lift the minimum"):
        host.acquire(name, timeout=0)
    endpoint.responses.clear()
    client.acquire(name, timeout=PATIENCE).release()


def test_close_logs_a_lift_that_it_gives_up(host, name, caplog):
    host.close()
    eventually(lambda: f"lock {name!r} may stay busy" in caplog.text)


def test_rejected_lift_is_logged(endpoint, host, name, caplog):
    endpoint.responses = {CLOSE_SESSION: (403, {"error": "etcdserver: permission denied"})}
    eventually(lambda: "lift the minimum: etcdserver: permission denied" in caplog.text)


def test_pending_lifts_are_bounded(host, name, monkeypatch):
    monkeypatch.setattr("latchkey._release.MAX_LIFTS", 1)
    with pytest.raises(latchkey.Unavailable, match="failed acquires"):
        host.acquire(name + "-other", hold_at_least=1)
    assert host.acquire(name + "-other").held


@pytest.mark.parametrize("form", ["block", "decorator"])
def test_block_that_never_starts(server, client, name, monkeypatch, form):
    enter = Interruption.__enter__

    def close_first(interruption):
        interruption._session.lifetime.end("the client was closed")
        enter(interruption)

    async def main():
        async with latchkey.AsyncClient(server.address) as other:
            lock = other.lock(name, hold_at_least=600)
            with pytest.raises(latchkey.LockLost):
                await (lock.__aenter__() if form == "block" else lock(asyncio.sleep)(0))

    monkeypatch.setattr(Interruption, "__enter__", close_first)
    asyncio.run(main())
    client.acquire(name, timeout=0)
