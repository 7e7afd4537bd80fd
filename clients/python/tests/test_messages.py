"""Errors and warnings name their real cause."""

import contextlib
import signal
import subprocess
import sys

import pytest
from conftest import PATIENCE, Proxy, eventually

import latchkey
from latchkey._responses import ACQUIRE, OPEN_SESSION, RENEW_SESSION


@pytest.mark.parametrize(
    ("arguments", "kind", "message"),
    [
        ({"name": "x" * 1025}, latchkey.RequestError, "name must .* 1024"),
        ({"name": list(map(str, range(65)))}, latchkey.RequestError, "name must .* 64"),
        ({"ttl": 3650 * 86400 + 1}, latchkey.RequestError, "ttl must .* 3650 days"),
        ({"capacity": 2**20 + 1}, latchkey.RequestError, "capacity must .* 1048576"),
        ({"capacity": 2**40}, latchkey.RequestError, "capacity must .* 1048576"),
        ({"capacity": 0}, ValueError, "capacity must be at least 1"),
        ({"capacity": "2"}, TypeError, "capacity and permits must be integers"),
        ({"client_id": "x" * 257}, latchkey.RequestError, "client_id .* 256"),
        ({"metadata": "x" * 4097}, latchkey.RequestError, "metadata .* 4096"),
        ({"metadata": "x" * 600_000}, latchkey.RequestError, "metadata .* 4096"),
    ],
)
def test_error_names_the_argument_and_its_limit(client, name, arguments, kind, message):
    with pytest.raises(kind, match=message):
        client.acquire(**{"name": name} | arguments)


def test_minimum_above_the_servers_limit_is_logged(server, client, name, caplog, fast_renewals):
    grant = client.acquire(name, ttl=600, hold_at_least=366 * 86400)
    server.force_release(name, grant.token)  # or closing the client would wait
    eventually(lambda: "exceeds the server's limit of 365 days" in caplog.text)


def test_body_that_a_proxy_rejects_ends_a_candidate(endpoint, name):
    endpoint.responses[ACQUIRE] = 413, "Request Entity Too Large"
    with latchkey.Client(endpoint.address) as client, pytest.raises(latchkey.RequestError, match="too large"):
        client.elect(name).wait_leader(PATIENCE)


def test_errors_do_not_quote_a_failure_that_was_overcome(endpoint, name):
    failures = iter([(503, {"error": "latchkey: long ago", "error_code": "unavailable"})])
    endpoint.responses[OPEN_SESSION] = lambda _: next(failures, None)
    with contextlib.closing(Proxy(endpoint.address)) as proxy, latchkey.Client(proxy.address) as client:
        grant = client.acquire(name, ttl=600)
        proxy.flowing.clear()
        grant._session.lifetime.until = 0
        client._core.transport.timeout = 0.1
        with pytest.raises(latchkey.LockLost, match="last failure: no response"):
            grant.check()
        with pytest.raises(latchkey.Unavailable) as caught:
            client.holders(name)
        assert "long ago" not in str(caught.value)
        assert caught.value.code is None


@pytest.mark.parametrize("role", ["holder", "waiter"])
def test_paused_process_blames_no_endpoint(server, client, name, role):
    program = """
import latchkey, sys
try:
    with latchkey.Client(sys.argv[1]).lock(sys.argv[2], ttl=2, shared=True) as grant:
        print("holding", flush=True)
        grant.wait_lost()
except latchkey.Error as error:
    print(error)
"""
    command = [sys.executable, "-c", program, server.address, name]
    with (
        client.lock(name, shared=role == "holder"),
        subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child,
    ):
        if role == "holder":
            child.stdout.readline()
        else:
            server.await_waiters(name, 1)
        child.send_signal(signal.SIGSTOP)
        try:
            eventually(lambda: len(server.tokens(name)) == 1 and not server.queue(name)["waiters"])
        finally:
            child.send_signal(signal.SIGCONT)
        message = child.stdout.read()
    assert "the process was paused" in message
    assert "failure" not in message


def test_timeout_in_a_pause_blames_no_endpoint(endpoint, name, monkeypatch):
    clock, paused = latchkey._transport.clock, []
    monkeypatch.setattr(latchkey._transport, "clock", lambda: clock() + 600 * any(paused))
    endpoint.responses[OPEN_SESSION] = lambda _: (paused.append(True), (502, {}))[1]
    with (
        latchkey.Client(endpoint.address, request_timeout=1) as client,
        pytest.raises(latchkey.Unavailable, match="the process was paused"),
    ):
        client.acquire(name)


def test_failed_diagnosis_claims_no_force_release(server, endpoint, name, fast_renewals):
    with latchkey.Client(endpoint.address) as client:
        grant = client.acquire(name, ttl=600)
        endpoint.responses[RENEW_SESSION] = 502, {}
        server.post("/api/v1/sessions/close", session_id=grant._session.id)
        assert grant.wait_lost(PATIENCE)
        with pytest.raises(latchkey.LockLost) as caught:
            grant.check()
    assert caught.value.cause == "expired"
