"""The events of a listener, and its isolation from the locks."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, eventually, kinds

import latchkey
from latchkey import _listener
from latchkey._responses import RENEW


def test_each_grant_ends_once(server, name, listener, no_renewals):
    with latchkey.Client(server.address, listener=listener) as client:
        with client.lock([name, name + "2"], ttl=600) as grant:
            grant.release()
        with pytest.raises(latchkey.LockLost), client.lock(name, ttl=600) as grant:
            server.force_release(name, grant.token)
        client.lead(name, lambda _: None, ttl=600)
        with pytest.raises(latchkey.LockLost), client.lock(name, ttl=600, hold_at_most=0.1) as grant:
            grant.wait_lost()
        client.acquire(name, ttl=600).release()
    assert kinds(listener)[::2] == ["acquired"] * 5
    assert kinds(listener)[1::2] == ["released", "lost", "released", "lost", "released"]
    assert {call.args[0] for call in listener.method_calls} == {name}
    _, held, error = listener.lost.call_args.args
    assert held >= 0.1
    assert isinstance(error, latchkey.HoldLimitReached)


def test_timeout_and_cancellation(server, client, name, listener):
    async def main():
        async with latchkey.AsyncClient(server.address, listener=listener) as other:
            with pytest.raises(latchkey.NotAcquired):
                await other.acquire(name, ttl=600, timeout=0.2)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(other.acquire(name, ttl=600), 0.05)

    with client.lock(name, client_id="holder"):
        asyncio.run(main())
    assert kinds(listener) == ["acquire_failed"] * 2
    _, waited, error = listener.method_calls[0].args
    assert waited > 0.1
    assert (error.code, error.holders) == ("not_acquired", ["holder"])


def test_failed_renewal_and_failover(server, endpoint, name, listener, fast_renewals, monkeypatch):
    monkeypatch.setattr("latchkey._pacing.MIN_PATIENCE", PATIENCE)
    endpoint.responses[RENEW] = 503, {"error": "latchkey: stopping", "error_code": "unavailable"}
    with latchkey.Client([endpoint.address, server.address], listener=listener) as client:
        client.acquire(name, ttl=600)
        eventually(lambda: listener.failover.called)
    listener.failover.assert_any_call("http://" + server.address)
    assert listener.renewal_failed.call_args.args[0].code == "unavailable"


def test_unanswered_renewal(proxy, name, listener):
    proxy.lose_request_to = "fencing_token"
    with latchkey.Client(proxy.address, listener=listener) as client:
        client.acquire(name, ttl=3)
        eventually(lambda: listener.renewal_failed.called)


def test_blocked_listener_drops_events(server, name, listener, monkeypatch, caplog):
    monkeypatch.setattr(_listener, "MAX_PENDING_EVENTS", 2)
    resume = threading.Event()
    listener.acquired.side_effect = lambda *_: resume.wait(PATIENCE)
    with latchkey.Client(server.address, listener=listener) as client:
        for _ in range(3):
            client.acquire(name).release()
        resume.set()
    assert kinds(listener) == ["acquired", "released"]
    assert eventually(lambda: caplog.text.count("dropping events")) == 1


def test_raising_listener(server, name, listener, caplog):
    listener.acquired.side_effect = SystemExit
    with latchkey.Client(server.address, listener=listener) as client:
        client.acquire(name).release()
    assert kinds(listener) == ["acquired", "released"]
    eventually(lambda: "the listener raised SystemExit" in caplog.text)


def test_invalid_listener(server):
    class Asynchronous(latchkey.Listener):
        async def failover(self, endpoint):
            pass

    for listener in print, latchkey.Listener, Asynchronous():
        with pytest.raises(TypeError, match="listener"):
            latchkey.Client(server.address, listener=listener)
