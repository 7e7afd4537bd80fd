import _socket
import asyncio
import base64
import contextlib
import shutil
import ssl
import subprocess
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, Server, await_renewals, eventually

import latchkey

LOGIN = {"user": "worker", "password": "secret"}


def create_certificate(cert, key):
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
    command += " -addext subjectAltName=IP:127.0.0.1,DNS:lk.test"
    subprocess.run([*command.split(), "-out", cert, "-keyout", key], check=True)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A server with TLS and a user `worker` who may lock names under jobs/."""
    directory = tmp_path_factory.mktemp("secure")
    cert, key = directory / "cert", directory / "key"
    create_certificate(cert, key)
    tls = ssl.create_default_context(cafile=cert)
    flags = ["--cert-file", cert, "--key-file", key, "--bcrypt-cost=4"]
    with contextlib.closing(Server(*flags, tls=tls)) as server:
        for user in ("root", "worker"):
            server.post("/v3/auth/role/add", name=user)
            server.post("/v3/auth/user/add", name=user, password="secret")
            server.post("/v3/auth/user/grant", user=user, role=user)
        start, end = (base64.b64encode(text).decode() for text in (b"jobs/", b"jobs0"))
        permission = {"permType": "READWRITE", "key": start, "range_end": end}
        server.post("/v3/auth/role/grant", name="worker", perm=permission)
        server.post("/v3/auth/enable")
        login = server.post("/v3/auth/authenticate", name="root", password="secret")
        server.http.headers["Authorization"] = login["token"]
        server.tls, server.cert = tls, cert
        yield server


def test_holder_logs_in_again(secure, fast_renewals):
    with (
        latchkey.Client(secure.address, tls=secure.tls, user="worker", password="secret") as client,
        client.lock("jobs/a", ttl=4) as grant,
    ):
        secure.post("/v3/auth/user/changepw", name="worker", password="secret")  # invalidates the token
        await_renewals(grant._session)  # the second was sent after the change
        assert grant.held
    assert secure.queue("jobs/a")["holders"] == []


@pytest.mark.parametrize(
    ("login", "name", "message"),
    [
        ({}, "jobs/b", "user name is empty"),
        ({"user": "worker", "password": "wrong"}, "jobs/b", "authentication failed"),
        ({"user": "worker", "password": "secret"}, "other", "permission denied"),
    ],
)
def test_denied(secure, login, name, message):
    with (
        latchkey.Client(secure.address, tls=secure.tls, **login) as client,
        pytest.raises(latchkey.PermissionDenied, match=message),
    ):
        client.acquire(name)


def test_election_logs_in(secure):
    login = {"tls": secure.tls, "user": "worker", "password": "secret"}
    with latchkey.Client(secure.address, **login) as client:
        assert client.leader("jobs/d") is None
        secure.post("/v3/auth/user/changepw", name="worker", password="secret")
        assert client.leader("jobs/d") is None
        assert client.lead("jobs/d", lambda _: client.leader("jobs/d").value, value="me") == "me"
        with pytest.raises(latchkey.PermissionDenied):
            client.lead("other", print)
        with pytest.raises(latchkey.PermissionDenied):
            next(client.observe("other"))


def test_untrusted_certificate(secure):
    with (
        latchkey.Client("https://" + secure.address, request_timeout=2) as client,
        pytest.raises(latchkey.Unavailable, match="CERTIFICATE_VERIFY_FAILED"),
    ):
        client.acquire("jobs/c")


def test_absolute_name(secure, monkeypatch):
    hosts, resolve = set(), _socket.getaddrinfo

    def look_up(host, *arguments):
        hosts.add(host)
        return resolve("127.0.0.1", *arguments)

    monkeypatch.setattr(_socket, "getaddrinfo", look_up)
    with latchkey.Client(secure.address.replace("127.0.0.1", "lk.test."), tls=secure.tls, **LOGIN) as client:
        client.acquire("jobs/absolute").release()
    assert hosts == {b"lk.test."}


def test_login_is_optional_without_authentication(server, name):
    with latchkey.Client(server.address, user="worker", password="secret") as client, client.lock(name):
        pass


def test_tls_is_never_dropped_silently():
    with pytest.raises(ValueError, match="does not use TLS"):
        latchkey.Client("http://127.0.0.1:1", tls=ssl.create_default_context())


def test_tls_false_skips_the_verification_and_warns_once(secure, caplog):
    with latchkey.Client(secure.address, tls=False, **LOGIN) as client:
        for _ in range(2):
            client.acquire("jobs/e").release()
    assert caplog.text.count("disables certificate verification") == 1


@pytest.mark.parametrize("form", ["str", "path", "directory"])
def test_tls_names_the_authorities(secure, tmp_path, form):
    path = tmp_path / "ca.pem"
    shutil.copy(secure.cert, path)
    subprocess.run(["openssl", "rehash", tmp_path], check=True)
    tls = {"str": str(path), "path": path, "directory": str(tmp_path)}[form]
    with latchkey.Client(secure.address, tls=tls, **LOGIN) as client:
        client.acquire("jobs/e").release()


def test_authorities_are_read_when_they_change(secure, tmp_path):
    path = tmp_path / "ca.pem"
    with latchkey.Client(secure.address, tls=str(path), request_timeout=1, **LOGIN) as client:
        with pytest.raises(latchkey.Unavailable, match="cannot load CA certificates"):
            client.holders("jobs/e")
        create_certificate(path, tmp_path / "key")
        with pytest.raises(latchkey.Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            client.holders("jobs/e")
        shutil.copy(secure.cert, path)
        client._core.transport.timeout = PATIENCE
        assert client.holders("jobs/e") == []


@pytest.mark.parametrize("tls", [True, ""])
def test_tls_without_authorities_trusts_those_of_the_system(tls):
    context = latchkey.Client("127.0.0.1:1", tls=tls)._settings.tls()
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)


@pytest.mark.parametrize("tls", [0, b"", [], 1])
def test_tls_of_another_type(tls):
    with pytest.raises(TypeError, match="SSLContext"):
        latchkey.Client("https://127.0.0.1:1", tls=tls)


def test_waiter_has_no_large_buffer(secure):
    count = 20

    async def main():
        async with latchkey.AsyncClient(secure.address, tls=secure.tls, **LOGIN) as client:
            await client.acquire("jobs/f", ttl=600)
            tracemalloc.start()
            try:
                waiters = [asyncio.create_task(client.acquire("jobs/f", ttl=600)) for _ in range(count)]
                await asyncio.to_thread(secure.await_waiters, "jobs/f", count)
                used = tracemalloc.get_traced_memory()[0]
            finally:
                tracemalloc.stop()
        await asyncio.gather(*waiters, return_exceptions=True)
        return used

    assert asyncio.run(main()) / count < 200 << 10


def test_large_messages(secure):
    value = "x" * 500_000
    with latchkey.Client(secure.address, tls=secure.tls, **LOGIN) as client:
        assert client.lead("jobs/g", lambda _: client.leader("jobs/g").value, value=value) == value


def test_hanging_certificate_checks_stop_no_client(secure, monkeypatch):
    """Packages such as truststore check the certificate in do_handshake."""
    monkeypatch.setattr("latchkey._workers.HANG_TIMEOUT", 0.05)
    resume, hanging, returned = threading.Event(), [], []

    class Checking(ssl.SSLObject):
        def do_handshake(self):
            super().do_handshake()
            if len(hanging) < 6:
                hanging.append(self)
                returned.append(resume.wait(PATIENCE))

    tls = ssl.create_default_context(cafile=secure.cert)
    tls.sslobject_class = Checking
    with (
        ThreadPoolExecutor(8) as pool,
        latchkey.Client(secure.address, tls=tls, request_timeout=PATIENCE, **LOGIN) as client,
        latchkey.Client(secure.address, tls=secure.tls, **LOGIN) as other,
    ):
        for _ in range(6):
            pool.submit(client.holders, "jobs/h")
        eventually(lambda: len(hanging) >= 6)
        assert other.holders("jobs/h") == client.holders("jobs/h") == returned == []
        resume.set()
