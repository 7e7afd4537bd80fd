import base64
import contextlib
import ssl
import subprocess

import pytest
from conftest import Server

import latchkey


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A server with TLS and a user `worker` who may lock names under jobs/."""
    directory = tmp_path_factory.mktemp("secure")
    cert, key = directory / "cert", directory / "key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
    command += " -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*command.split(), "-out", cert, "-keyout", key], check=True)
    tls = ssl.create_default_context(cafile=cert)
    flags = ["--cert-file", cert, "--key-file", key, "--bcrypt-cost=4"]
    with contextlib.closing(Server(directory, *flags, tls=tls)) as server:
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
        server.tls = tls
        yield server


def test_holder_logs_in_again(secure):
    with (
        latchkey.Client(secure.address, tls=secure.tls, user="worker", password="secret") as client,
        client.lock("jobs/a", ttl=4) as grant,
    ):
        secure.post("/v3/auth/user/changepw", name="worker", password="secret")  # invalidates the token
        assert not grant.wait_lost(5)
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


def test_untrusted_certificate(secure):
    with (
        latchkey.Client("https://" + secure.address, request_timeout=2) as client,
        pytest.raises(latchkey.Unavailable, match="CERTIFICATE_VERIFY_FAILED"),
    ):
        client.acquire("jobs/c")


def test_login_is_optional_without_authentication(server, name):
    with latchkey.Client(server.address, user="worker", password="secret") as client, client.lock(name):
        pass


def test_tls_is_never_dropped_silently():
    with pytest.raises(ValueError, match="does not use TLS"):
        latchkey.Client("http://127.0.0.1:1", tls=ssl.create_default_context())
