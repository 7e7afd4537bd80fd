"""Endpoints that are not Latchkey."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey

SESSION, ACQUIRE, CLOSE = "/api/v1/sessions", "/api/v1/locks/acquire", "/api/v1/sessions/close"
RENEW, RENEW_SESSION = "/api/v1/locks/renew", "/api/v1/sessions/renew"
VALIDATE, LOGIN = "/api/v1/locks/validate", "/v3/auth/authenticate"
RELEASE, RANGE, WATCH = "/api/v1/locks/release", "/v3/kv/range", "/v3/watch"

FOREIGN = [
    (200, {"status": "ok"}),
    (200, {"session_id": 7, "ttl_ms": "1", "acquired": 1, "fencing_token": 1, "renewed": 1, "closed": 1}),
    (202, {}),
    (401, {"error": "unauthorized"}),
    (403, {"message": "Forbidden"}),
    (404, {"error": "not found"}),
    (409, {"deadlock": 1}),
]


def test_foreign_response_is_no_renewal(endpoint, client, name):
    with latchkey.Client(endpoint.address) as misled:
        grant = misled.acquire(name, ttl=2)
        endpoint.responses[RENEW] = 200, {"status": "ok"}
        client.acquire(name, timeout=PATIENCE)
        assert not grant.held
        with pytest.raises(latchkey.LockLost, match="not a Latchkey response"):
            grant.check()


@pytest.mark.parametrize("response", FOREIGN, ids=str)
@pytest.mark.parametrize("path", [SESSION, ACQUIRE, RENEW, RELEASE, VALIDATE, CLOSE])
def test_foreign_response_fails_over(server, endpoint, name, fast_renewals, path, response):
    endpoint.responses[path] = response
    with latchkey.Client([endpoint.address, server.address], user="worker", password="secret") as client:
        # A session with such a TTL is not reused.
        with client.lock(name, ttl=6000 if path in (VALIDATE, CLOSE) else 600) as grant:
            assert server.tokens(name) == [grant.token]
            if path == RENEW:
                eventually(
                    lambda: client._core.transport.calls.preferred == 1 or endpoint.paths.count(path) > 2
                )
                assert client._core.transport.calls.preferred == 1
        assert server.tokens(name) == []
    assert LOGIN not in endpoint.paths, "the password was sent to a foreign endpoint"


def test_foreign_response_does_not_renew_a_waiter(endpoint, client, name):
    endpoint.responses = {RENEW_SESSION: (200, {"session_id": "1", "ttl_ms": 2000}), ACQUIRE: (503, {})}
    with (
        latchkey.Client(endpoint.address, request_timeout=1) as misled,
        pytest.raises(latchkey.Unavailable, match="within 2 s"),
    ):
        misled.acquire(name, ttl=2, timeout=3)


def test_grant_of_another_session_is_rejected(server, endpoint, name):
    endpoint.responses[ACQUIRE] = 200, {"acquired": True, "fencing_token": 1 << 60, "session_id": "1"}
    with latchkey.Client([endpoint.address, server.address]) as client:
        assert [client.acquire(name).token] == server.tokens(name)


@pytest.mark.parametrize(
    "response", [(200, {"token": 7}), (401, {"error": "authentication failed"})], ids=str
)
def test_foreign_login_fails_over(server, endpoint, name, response):
    endpoint.responses = {SESSION: (401, {"error": "etcdserver: user name is empty"}), LOGIN: response}
    with latchkey.Client([endpoint.address, server.address], user="worker", password="secret") as client:
        assert client.acquire(name).held


def test_release_is_repeated_after_an_outage(server, endpoint, name, caplog):
    endpoint.responses = dict.fromkeys([RELEASE, CLOSE], (503, {}))
    with latchkey.Client(endpoint.address, request_timeout=1) as client:
        with client.lock(name, ttl=600):
            pass
        assert "cannot release" in caplog.text
        del endpoint.responses[CLOSE]
        eventually(lambda: not server.tokens(name))


def test_session_is_opened_on_the_shard_of_its_lock(endpoint, name):
    with latchkey.Client(endpoint.address) as client, client.lock(name):
        assert endpoint.requests[SESSION]["lock_key"] == name


@pytest.mark.parametrize("response", FOREIGN, ids=str)
@pytest.mark.parametrize("path", [ACQUIRE, RANGE])
def test_foreign_response_elects_nobody(server, endpoint, name, path, response):
    endpoint.responses[path] = response
    with latchkey.Client([endpoint.address, server.address]) as client:
        assert client.lead(
            name, lambda grant: [client.leader(name).token, *server.tokens(name)] == [grant.token] * 2
        )


def test_observer_without_watches(endpoint, client, name):
    """A proxy may buffer or reject them."""
    endpoint.responses[WATCH] = 404, {}
    with latchkey.Client(endpoint.address) as other, ThreadPoolExecutor() as pool:
        leaders = other.observe(name)
        assert next(leaders) is None
        changed = pool.submit(next, leaders)
        eventually(lambda: WATCH in endpoint.paths)
        token = client.elect(name).wait_leader(PATIENCE)
        assert changed.result(PATIENCE).token == token


@pytest.mark.parametrize("response", [(403, {"message": "Forbidden"}), (503, {})], ids=str)
def test_failed_check_still_releases(server, endpoint, name, caplog, response):
    endpoint.responses[RELEASE] = response
    with latchkey.Client(endpoint.address, request_timeout=4) as client:
        with client.lock(name, ttl=600):
            pass
        assert server.tokens(name) == []
    assert "cannot confirm" in caplog.text
