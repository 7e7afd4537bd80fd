"""Fixtures that run a real server through LATCHKEY_E2E_RIG. The default is `latchkey-rig` on PATH."""

import contextlib
import http.server
import json
import os
import socket
import subprocess
import sys
import threading
import time
import uuid
from unittest import mock

import httpx
import pytest

import latchkey
from latchkey import _listener, _renewer, _session, _transport
from latchkey._responses import ACQUIRE, OPEN_SESSION

PATIENCE = 60


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.02)
    return result


def run_program(program, *arguments):
    """Returns the lines that a program prints. It must succeed, and log nothing."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout.splitlines()


def await_renewals(session):
    """Returns when a lease has been extended twice more. Use it with fast_renewals."""
    for _ in range(2):
        eventually(lambda until=session.lease.until: session.lease.until > until)


def kinds(listener):
    return [call[0] for call in listener.method_calls]


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Server:
    def __init__(self, *flags, tls=None):
        command = [os.environ.get("LATCHKEY_E2E_RIG", "latchkey-rig"), "1", "--log-level=warn", *flags]
        self.rig = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        announcement = self.rig.stdout.readline()
        assert announcement, "the server does not start"
        (node,) = json.loads(announcement)
        self.address = node["address"]
        self.http = httpx.Client(base_url=node["url"], verify=tls or True, trust_env=False, timeout=PATIENCE)

    def post(self, path, **body):
        response = self.http.post(path, json=body)
        assert response.status_code == 200, response.text
        return response.json()

    def queue(self, name):
        return self.http.get("/api/v1/locks/" + name).json()

    def await_waiters(self, name, count):
        eventually(lambda: len(self.queue(name)["waiters"]) == count)
        return self.queue(name)["waiters"]

    def force_release(self, name, token):
        self.post("/api/v1/locks/force-release", lock_key=name, fencing_token=token)

    def tokens(self, name):
        return [holder["fencing_token"] for holder in self.queue(name)["holders"]]

    def close(self):
        self.http.close()
        self.rig.communicate(timeout=PATIENCE)  # the end of its input stops the server


class Proxy:
    """An endpoint of a server that can misbehave."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.flowing = threading.Event()  # cleared, it behaves like a frozen node
        self.flowing.set()
        self.lose_response_to = None  # a path
        self.lose_request_to = None  # a part of the body
        self.acquires = []  # the request bodies
        self.sockets = []
        self.silenced = set()  # the sockets whose data is dropped
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                host, port = self.target.split(":")
                server = socket.create_connection((host, int(port)))
                self.sockets += [client, server]
                lose = threading.Event()
                for args in ((client, server, lose, True), (server, client, lose, False)):
                    threading.Thread(target=self.pump, args=args, daemon=True).start()

    def pump(self, source, sink, lose, requests):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if requests and b"block_time_ms" in data:
                    self.acquires.append(data[data.index(b"{") :])
                if requests and self.lose_request_to and self.lose_request_to.encode() in data:
                    continue
                if requests and self.lose_response_to and self.lose_response_to.encode() in data:
                    lose.set()
                if not requests and lose.is_set():
                    break
                self.flowing.wait()
                if source not in self.silenced:
                    sink.sendall(data)
        self.flowing.wait()
        if source not in self.silenced:
            self.shut(source, sink)

    def silence(self):
        """Lets the open connections die without a notice to either side."""
        self.silenced.update(self.sockets)

    def shut(self, *sockets):
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.flowing.set()
        self.shut(self.listener, *self.sockets)
        for one in (self.listener, *self.sockets):
            one.close()


class Endpoint(http.server.ThreadingHTTPServer):
    """Sends `responses[path]`, and forwards requests for other paths to the server."""

    request_queue_size = 128

    def __init__(self, server):
        self.responses, self.paths, self.requests = {}, [], {}
        endpoint = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                response = endpoint.responses.get(self.path)
                endpoint.paths.append(self.path)
                endpoint.requests[self.path] = request
                if callable(response):
                    response = response(request)
                if response is None:
                    forwarded = server.http.post(self.path, json=request)
                    response = forwarded.status_code, forwarded.json()
                with contextlib.suppress(OSError):
                    self.send_response(response[0])
                    for header in response[2:]:
                        self.send_header(*header)
                    self.end_headers()
                    self.wfile.write(json.dumps(response[1]).encode())

            def log_message(self, *_):
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"


@pytest.fixture(autouse=True)
def ordered_endpoints(monkeypatch):
    """Makes clients use their endpoints in the given order, so that a test can put a faulty one first."""
    monkeypatch.setattr(_transport, "spread", list)


@pytest.fixture(scope="session")
def server():
    with contextlib.closing(Server("--initial-splits=m")) as server:
        # A new cluster offers neither minimum holds nor reuse until it has raised its version.
        eventually(lambda: "span" in server.post(OPEN_SESSION, lock_key="probe", ttl_ms=2000))
        yield server


@pytest.fixture
def proxy(server):
    with contextlib.closing(Proxy(server.address)) as proxy:
        yield proxy


@pytest.fixture
def endpoint(server):
    with Endpoint(server) as endpoint:
        threading.Thread(target=endpoint.serve_forever, args=(0.01,), daemon=True).start()
        yield endpoint
        endpoint.shutdown()


@pytest.fixture
def strict_node(endpoint):
    """The address of a node that rejects every minimum hold, as a real one does above 365 days."""
    rejection = 400, {"error": "latchkey: hold_at_least_ms is too long", "field": "hold_at_least_ms"}
    endpoint.responses[ACQUIRE] = lambda request: rejection if "hold_at_least_ms" in request else None
    return endpoint.address


@pytest.fixture
def client(server):
    with latchkey.Client(server.address, request_timeout=PATIENCE) as client:
        yield client


@pytest.fixture
def name():
    return "lock-" + uuid.uuid4().hex


@pytest.fixture
def fast_renewals(monkeypatch):
    """Makes a client notice a force-release at once."""
    monkeypatch.setattr(_renewer, "MAX_RENEWAL_INTERVAL", 0.02)


@pytest.fixture
def fast_checks(monkeypatch):
    """Makes a client look at its holders every few milliseconds."""
    monkeypatch.setattr(_session, "CHECK_INTERVAL", 0.01)


@pytest.fixture
def listener(monkeypatch):
    monkeypatch.setattr(_listener, "FLUSH_TIMEOUT", PATIENCE)
    return mock.create_autospec(latchkey.Listener, instance=True)


@pytest.fixture
def no_renewals(monkeypatch):
    """Keeps a client with a long TTL from noticing a force-release by a renewal."""
    monkeypatch.setattr(_renewer, "MAX_RENEWAL_INTERVAL", 3600)


@pytest.fixture(scope="session")
def guarded():
    """A server with authentication."""
    with contextlib.closing(Server("--bcrypt-cost=4")) as server:
        server.post("/v3/auth/role/add", name="root")
        server.post("/v3/auth/user/add", name="root", password="secret")
        server.post("/v3/auth/user/grant", user="root", role="root")
        server.post("/v3/auth/enable")
        login = server.post("/v3/auth/authenticate", name="root", password="secret")
        server.http.headers["Authorization"] = login["token"]
        yield server
