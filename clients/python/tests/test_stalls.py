"""A request that gets no response delays neither other requests nor a loss notice."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _calls, _lifetime, _renewals, _renewer, _responses, _session, _transport, _waiting


@pytest.fixture(autouse=True)
def single_renewals(monkeypatch):
    monkeypatch.setattr(_renewals, "MAX_BATCH", 1)


@pytest.fixture
def stall():
    """Blocks its caller until the end of the test."""
    ended = threading.Event()
    yield lambda: ended.wait() and (503, {})
    ended.set()


def test_unavailable_shard_does_not_starve_renewals(endpoint, name, stall, fast_renewals, monkeypatch):
    monkeypatch.setattr(_calls, "MAX_CALLS", 2)
    stalled = set()

    def renew(request):
        if request["lock_key"] != name:
            stalled.add(request["lock_key"])
            return stall()

    endpoint.responses[_responses.RENEW] = renew
    with latchkey.Client(endpoint.address) as client:
        grant = client.acquire(name, ttl=6)
        for i in range(4):
            client.acquire(f"{name}-{i}", ttl=600)
        eventually(lambda: len(stalled) == 4 or not grant.held)
        until = grant._session.lifetime.until
        eventually(lambda: grant._session.lifetime.until > until or not grant.held)
        assert grant.held


@pytest.mark.parametrize("fault", ["hang", "reject", "hang after a lost renewal"])
def test_renewal_overtakes_more_stalled_ones_than_there_are_slots(
    endpoint, name, stall, fast_renewals, monkeypatch, fault
):
    monkeypatch.setattr(_calls, "MAX_CALLS", 2)
    monkeypatch.setattr(_calls, "MAX_EXTRA_RENEWALS", 2)
    failing = threading.Event()
    to_lose = [name] if fault == "hang after a lost renewal" else []

    def renew(request):
        if request["lock_key"] != name:
            failing.set()
            return (503, {"error": "etcdserver: no leader"}) if fault == "reject" else stall()
        if to_lose:
            to_lose.pop()
            return stall()

    endpoint.responses[_responses.RENEW] = renew
    with latchkey.Client(endpoint.address) as client:
        client.acquire([f"{name}-{i}" for i in range(8)], ttl=600)
        assert failing.wait(PATIENCE)
        grant = client.acquire(name, ttl=4)
        until = grant._session.lifetime.until
        eventually(lambda: grant._session.lifetime.until > until or not grant.held)
        assert grant.held


def test_unavailable_shard_does_not_starve_a_release(server, endpoint, name, stall, monkeypatch):
    monkeypatch.setattr(_calls, "MAX_CALLS", 2)
    endpoint.responses[_responses.VALIDATE] = lambda _: stall()
    with ThreadPoolExecutor() as pool, latchkey.Client(endpoint.address, request_timeout=PATIENCE) as client:
        grant = client.acquire(name, ttl=600)
        reads = [pool.submit(client.holders, name + "-other") for _ in range(2)]
        eventually(lambda: endpoint.paths.count(_responses.VALIDATE) >= 2)
        grant.release()
        assert server.tokens(name) == []
        assert not any(read.done() for read in reads)


def test_force_release_is_noticed_while_another_renewal_stalls(server, endpoint, name, stall, fast_renewals):
    endpoint.responses[_responses.RENEW] = lambda request: None if request["lock_key"] == name else stall()
    with latchkey.Client(endpoint.address) as client:
        grant = client.acquire([name, name + "-other"], ttl=600)
        eventually(lambda: endpoint.paths.count(_responses.RENEW) > 2)
        server.force_release(name, grant.tokens[name])
        assert grant.wait_lost(PATIENCE)


def test_grant_ends_if_one_of_its_locks_cannot_be_renewed(endpoint, name, stall):
    endpoint.responses[_responses.RENEW] = lambda request: None if request["lock_key"] == name else stall()
    with latchkey.Client(endpoint.address) as client:
        assert client.acquire([name, name + "-other"], ttl=2).wait_lost(PATIENCE)


def test_locks_of_a_block_are_validated_concurrently(endpoint, name, caplog):
    names, seen, all_seen = [name + "-a", name + "-b"], set(), threading.Event()

    def validate(request):
        seen.add(request["lock_key"])
        if len(seen) == len(names):
            all_seen.set()
        all_seen.wait(PATIENCE)

    endpoint.responses[_responses.VALIDATE] = validate
    with latchkey.Client(endpoint.address) as client, client.lock(names):
        pass
    assert "cannot confirm" not in caplog.text


def test_timeout_of_a_waiter_whose_attempt_was_lost(endpoint, client, name, stall, monkeypatch):
    monkeypatch.setattr(_waiting, "FIRST_REFRESH", 3600)
    endpoint.responses[_responses.ACQUIRE] = lambda request: stall() if request["block_time_ms"] else None
    with (
        latchkey.Client(endpoint.address, request_timeout=3) as other,
        client.lock(name),
        pytest.raises(latchkey.NotAcquired),
    ):
        other.acquire(name, timeout=0.5)


def test_session_that_was_opened_during_an_outage_is_replaced(endpoint, name, monkeypatch):
    clock, skipped = _lifetime.clock, []
    for module in _lifetime, _renewer, _session, _transport:
        monkeypatch.setattr(module, "clock", lambda: clock() + sum(skipped))
    endpoint.responses[_responses.OPEN_SESSION] = lambda _: None if skipped else skipped.append(600)
    with latchkey.Client(endpoint.address) as client:
        assert client.acquire(name, ttl=600, timeout=0).held


def test_wait_lost_does_not_need_the_background_thread(client, name):
    """A finalizer can block that thread."""
    resume = threading.Event()
    grant = client.acquire(name, ttl=600)
    client._core.engine.submit(resume.wait)
    grant._session.lifetime.until = _lifetime.clock() + 0.2
    with ThreadPoolExecutor() as pool:
        try:
            assert pool.submit(grant.wait_lost).result(PATIENCE)
        finally:
            resume.set()


def test_waiter_keeps_its_position_if_a_refresh_is_lost(server, proxy, client, name, monkeypatch):
    monkeypatch.setattr(_waiting, "FIRST_REFRESH", 1)
    monkeypatch.setattr(_waiting, "REFRESH_INTERVAL", 3600)
    with ThreadPoolExecutor() as pool, latchkey.Client(proxy.address) as other:
        with client.lock(name):
            waiting = pool.submit(other.acquire, name, ttl=600)
            (waiter,) = server.await_waiters(name, 1)
            proxy.lose_request_to = "block_time_ms"  # as if a load balancer sent it to a frozen node
            eventually(lambda: len(proxy.acquires) >= 2)
            time.sleep(6)  # the server keeps a position for 5 s
            assert len(server.queue(name)["waiters"]) == 1
        assert waiting.result(PATIENCE).token == waiter["fencing_token"]
