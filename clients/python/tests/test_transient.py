"""Timeouts, proxy errors and failing addresses cost no lock."""

import _socket
import contextlib
import socket
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, Server, eventually

import latchkey
from latchkey import _connections, _engine
from latchkey._responses import ACQUIRE, RENEW, RENEW_SESSION

ENTRY_LOST = 403, {"error": "latchkey: the client's queue entry was deleted or its lease ended"}


@pytest.mark.parametrize("timeout", [0, 0.5])
def test_timeout_is_no_loss(endpoint, client, name, timeout):
    """Another attempt times out first, and removes the queue entry."""
    removals = [ENTRY_LOST] * 2

    def respond(request):
        time.sleep(request["block_time_ms"] / 1000)
        return removals.pop() if removals else None

    endpoint.responses[ACQUIRE] = respond
    client.acquire(name, client_id="holder")
    with latchkey.Client(endpoint.address) as other, pytest.raises(latchkey.NotAcquired) as caught:
        other.acquire(name, timeout=timeout)
    assert caught.value.holders == ["holder"]


def test_end_of_the_session_is_no_timeout(server, endpoint, name):
    def close_session(request):
        server.post("/api/v1/sessions/close", session_id=request["session_id"])

    endpoint.responses[ACQUIRE] = close_session
    with latchkey.Client(endpoint.address) as client, pytest.raises(latchkey.LockLost):
        client.acquire(name, timeout=0)


@pytest.mark.parametrize("response", [(404, "page not found"), (421, {"error": "unknown host"})], ids=str)
def test_only_endpoint_is_misrouted(endpoint, name, fast_renewals, response):
    paths = ACQUIRE, RENEW, RENEW_SESSION
    with ThreadPoolExecutor() as pool, latchkey.Client(endpoint.address) as client:
        with client.lock(name, ttl=600):
            endpoint.responses = dict.fromkeys(paths, response)
            endpoint.paths.clear()
            waiter = pool.submit(client.acquire, name, ttl=600)
            eventually(lambda: waiter.done() or all(endpoint.paths.count(path) > 2 for path in paths))
            endpoint.responses = {}
        assert waiter.result(PATIENCE).held


@pytest.fixture
def records(monkeypatch):
    """The HOST:PORT addresses of every name. They rotate as in round-robin DNS. Without any, lookups fail."""
    records, resolve = [], _socket.getaddrinfo

    def look_up(host, *arguments):
        if host not in (b"locks.test", b"other.test"):
            return resolve(host, *arguments)
        if not records:
            raise socket.gaierror(socket.EAI_AGAIN, "no name server")
        found = [resolve(*record.split(":"), 0, socket.SOCK_STREAM)[0] for record in records]
        records.append(records.pop(0))
        return found

    monkeypatch.setattr(_socket, "getaddrinfo", look_up)
    return records


@contextlib.contextmanager
def broken_node(fault):
    """Yields an address that refuses connections, is frozen, or responds with a status and keep-alive."""

    def respond(connection):
        with connection, contextlib.suppress(OSError):
            while data := connection.recv(65536):
                if data.endswith(b"}"):
                    connection.sendall(b"HTTP/1.1 %d Error\r\nContent-Length: 0\r\n\r\n" % fault)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=respond, args=(listener.accept()[0],), daemon=True).start()

    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        if fault != "refuses":
            listener.listen()
        if isinstance(fault, int):
            threading.Thread(target=accept, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


def test_dns_outage(server, records, name, fast_renewals, monkeypatch):
    monkeypatch.setattr(_connections, "MAX_IDLE", 0)  # each request has to connect
    records.append(server.address)
    with latchkey.Client("locks.test") as client, client.lock(name, ttl=600) as grant:
        records.clear()
        until = grant._session.lifetime.until
        eventually(lambda: grant._session.lifetime.until > until + 0.1)
    assert server.tokens(name) == []


@pytest.mark.parametrize("fault", ["refuses", "frozen", 404, 503])
def test_every_address_is_tried(server, records, name, fault):
    with broken_node(fault) as broken, latchkey.Client("locks.test") as client:
        records += [broken, server.address]
        client.acquire(name, timeout=0).release()


def test_tls_verifies_the_name_at_every_address(tmp_path, records, name):
    cert, key = tmp_path / "cert", tmp_path / "key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
    command += " -addext subjectAltName=IP:127.0.0.1,DNS:locks.test"
    subprocess.run([*command.split(), "-out", cert, "-keyout", key], check=True)
    tls = ssl.create_default_context(cafile=cert)
    with contextlib.closing(Server("--cert-file", cert, "--key-file", key, tls=tls)) as server:
        for fault in "refuses", "frozen":
            with broken_node(fault) as broken, latchkey.Client("locks.test", tls=tls) as client:
                records[:] = broken, server.address
                client.acquire(name, timeout=0).release()
        records[:] = [server.address]
        with (
            latchkey.Client("other.test", tls=tls, request_timeout=1) as client,
            pytest.raises(latchkey.Unavailable, match="Hostname mismatch"),
        ):
            client.acquire(name)


def test_hanging_lookup_is_repeated(server, records, name, monkeypatch):
    resume, look_up = threading.Event(), _socket.getaddrinfo

    def hang_once(*arguments):
        monkeypatch.setattr(_socket, "getaddrinfo", look_up)
        resume.wait()
        return look_up(*arguments)

    records.append(server.address)
    monkeypatch.setattr(_socket, "getaddrinfo", hang_once)
    with contextlib.ExitStack() as stack, latchkey.Client("locks.test", request_timeout=PATIENCE) as client:
        stack.callback(resume.set)
        assert client.holders(name) == []


def test_warnings_continue_after_a_failing_log_filter(client, caplog, monkeypatch):
    monkeypatch.setattr(_engine.log, "filters", [lambda record: 1 / len(record.getMessage())])
    for text in "", "the next warning":
        client._core.engine.warn(text)
    eventually(lambda: "the next warning" in caplog.text)
