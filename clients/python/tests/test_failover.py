import asyncio
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _lifetime, _waiting
from latchkey._calls import Rank
from latchkey._pacing import Lease
from latchkey._responses import VALIDATE


@pytest.fixture
def dead():
    """An address that refuses connections, and that no other process can take."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def test_cancelled_renewal_keeps_its_connection(proxy, monkeypatch):
    monkeypatch.setattr("latchkey._pacing.MIN_PATIENCE", PATIENCE)

    async def run(transport):
        renewal = {"session_id": "1"}, Lease(600, 600), Rank.WAITER, None
        await transport.renewals.renew(*renewal)
        proxy.flowing.clear()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(transport.renewals.renew(*renewal), 0.1)
        proxy.flowing.set()
        await asyncio.to_thread(eventually, lambda: transport._pools[0]._idle[False])
        return await transport.fetch(VALIDATE, {"lock_key": "free", "fencing_token": 1})

    with latchkey.Client(proxy.address) as client, client._core.calling(run) as result:
        assert result.get()["valid"] is False
    assert len(proxy.sockets) == 2  # both ends of one connection


def test_no_endpoint(dead, name):
    with (
        latchkey.Client(dead, request_timeout=2) as client,
        pytest.raises(latchkey.Unavailable, match=dead),
    ):
        client.acquire(name)


def test_holder_and_waiter_replace_silently_dead_connections(server, proxy, name, monkeypatch):
    monkeypatch.setattr(_waiting, "REFRESH_INTERVAL", 3600)
    monkeypatch.setattr(_waiting, "FIRST_REFRESH", 3600)
    with ThreadPoolExecutor() as pool, latchkey.Client(proxy.address) as client:
        with client.lock(name, ttl=3) as grant:
            waiting = pool.submit(client.acquire, name, ttl=3)
            (waiter,) = server.await_waiters(name, 1)
            client.holders(name)  # leaves an idle connection for the next renewal
            proxy.silence()
            eventually(lambda: len(proxy.acquires) > 2)
            assert grant.held
        assert waiting.result(PATIENCE).token == waiter["fencing_token"]


@pytest.mark.parametrize("timeout", [0, None])
def test_acquire_with_a_lost_response_takes_one_hold(server, proxy, name, timeout):
    proxy.lose_response_to = "/locks/acquire"
    with latchkey.Client(proxy.address, request_timeout=PATIENCE) as client, ThreadPoolExecutor() as pool:
        acquiring = pool.submit(client.acquire, name, timeout=timeout)
        (holder,) = eventually(lambda: server.queue(name)["holders"])
        eventually(lambda: len(proxy.acquires) > 1)
        proxy.lose_response_to = None
        assert acquiring.result(PATIENCE).token == holder["fencing_token"]
        assert [entry["holds"] for entry in server.queue(name)["holders"]] == [1]


def test_delayed_attempt_is_rejected_after_the_release(server, proxy, name):
    proxy.lose_request_to = '"block_time_ms": 0'
    with ThreadPoolExecutor() as pool, latchkey.Client(proxy.address, request_timeout=PATIENCE) as client:
        acquiring = pool.submit(client.acquire, name, timeout=0)
        eventually(lambda: proxy.acquires)
        proxy.lose_request_to = None
        acquiring.result(PATIENCE).release()
    assert server.http.post("/api/v1/locks/acquire", json=json.loads(proxy.acquires[0])).status_code == 403
    assert server.queue(name)["holders"] == []


def test_loss_is_announced_before_the_next_grant(proxy, client, name, caplog):
    with latchkey.Client(proxy.address, request_timeout=3) as cut_off:
        with pytest.raises(latchkey.LockLost, match="not renewed"), cut_off.lock(name, ttl=3) as grant:
            proxy.flowing.clear()
            client.acquire(name, timeout=PATIENCE)
            assert not grant.held
            assert grant.wait_lost(0)
        assert "cannot release" not in caplog.text, "LockLost waited for the release"
        proxy.flowing.set()  # or the client's close would wait for its timeout


def test_failed_release_is_only_logged(proxy, name, caplog):
    with latchkey.Client(proxy.address, request_timeout=3) as cut_off, cut_off.lock(name, ttl=600):
        proxy.flowing.clear()
    assert "cannot release" in caplog.text


def test_waiter_gives_up_when_its_lease_may_have_ended(server, proxy, client, name):
    with (
        ThreadPoolExecutor() as pool,
        latchkey.Client(proxy.address, request_timeout=3) as cut_off,
        client.lock(name),
    ):
        waiting = pool.submit(cut_off.acquire, name, ttl=3)
        server.await_waiters(name, 1)
        proxy.flowing.clear()
        assert isinstance(waiting.exception(PATIENCE), latchkey.Unavailable)
        proxy.flowing.set()


def test_lifetime_counts_from_sending_and_is_not_revived(monkeypatch):
    now = 103
    monkeypatch.setattr(_lifetime, "clock", lambda: now)
    lifetime = _lifetime.Lifetime()
    lifetime.renewed(sent=100, ttl=20)
    assert lifetime.remaining() == 16
    lifetime.renewed(sent=102, ttl=20)
    lifetime.renewed(sent=101, ttl=20)
    assert lifetime.remaining() == 18
    now = 121
    lifetime.renewed(sent=120, ttl=20)
    assert lifetime.remaining() == 0
