"""Fixtures that run a real server. LATCHKEY_E2E_BINARY names it; the default is `latchkey` on PATH."""

import contextlib
import os
import socket
import subprocess
import threading
import time
import uuid

import httpx
import pytest

import latchkey

PATIENCE = 60


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.02)
    return result


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Server:
    def __init__(self, directory, *flags, tls=None):
        binary = os.environ.get("LATCHKEY_E2E_BINARY", "latchkey")
        for attempt in range(3):  # another process may take a free port first
            self.address, peer = free_address(), "http://" + free_address()
            url = ("https://" if tls else "http://") + self.address
            command = [binary, "--data-dir", directory / f"data{attempt}", "--log-level=warn", *flags]
            command += ["--listen-client-urls", url, "--advertise-client-urls", url]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--initial-cluster", "default=" + peer]
            self.process = subprocess.Popen(command)
            self.http = httpx.Client(base_url=url, verify=tls or True, trust_env=False, timeout=PATIENCE)
            eventually(lambda: self.process.poll() is not None or self.ready())
            if self.process.poll() is None:
                return
        raise AssertionError("the server does not start")

    def ready(self):
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/readyz").status_code == 200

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

    def close(self):
        self.http.close()
        self.process.kill()
        self.process.wait()


class Proxy:
    """An endpoint of a server that can misbehave."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.flowing = threading.Event()  # cleared, it behaves like a frozen node
        self.flowing.set()
        self.lose_response_to = None  # a path
        self.acquires = []  # the request bodies
        self.sockets = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        host, port = self.target.split(":")
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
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
                if requests and self.lose_response_to and self.lose_response_to.encode() in data:
                    lose.set()
                if not requests and lose.is_set():
                    break
                self.flowing.wait()
                sink.sendall(data)
        self.flowing.wait()
        self.shut(source, sink)

    def shut(self, *sockets):
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.flowing.set()
        self.shut(self.listener, *self.sockets)
        for one in (self.listener, *self.sockets):
            one.close()


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    with contextlib.closing(Server(tmp_path_factory.mktemp("server"), "--initial-splits=m")) as server:
        yield server


@pytest.fixture
def proxy(server):
    with contextlib.closing(Proxy(server.address)) as proxy:
        yield proxy


@pytest.fixture
def client(server):
    with latchkey.Client(server.address, request_timeout=PATIENCE) as client:
        yield client


@pytest.fixture
def name():
    return "lock-" + uuid.uuid4().hex
