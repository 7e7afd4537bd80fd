"""The credentials callback."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _credentials, _election, _keys, _waiting


@pytest.fixture
def callback(guarded, name):
    """Returns the login of a new user, who has the name of the lock."""
    guarded.post("/v3/auth/user/add", name=name, password="old")
    guarded.post("/v3/auth/user/grant", user=name, role="root")
    return mock.Mock(return_value=(name, "old"))


@pytest.fixture
def client(guarded, callback):
    with latchkey.Client(guarded.address, credentials=callback, request_timeout=PATIENCE) as client:
        yield client


@pytest.fixture
def hang():
    resume = threading.Event()
    yield lambda: resume.wait() and mock.DEFAULT
    resume.set()


def await_calls(callback, count):
    count += callback.call_count
    eventually(lambda: callback.call_count >= count)


def test_rotation(guarded, client, callback, name, fast_renewals, monkeypatch):
    monkeypatch.setattr(_waiting, "REFRESH_INTERVAL", 0.1)
    monkeypatch.setattr(_election, "POLL", 0.1)
    monkeypatch.setattr(_keys, "WATCH_INTERVAL", 0.05)
    monkeypatch.setattr(_keys, "POLL_INTERVAL", 0.05)
    with ThreadPoolExecutor() as pool, client:
        with client.lock(name, ttl=600):
            other, leaders = client.acquire(name + "-other", ttl=600), client.observe(name)
            next(leaders)
            calls = [
                pool.submit(client.lock(name, ttl=600)(lambda: None)),
                pool.submit(client.lead, name, lambda _: None, ttl=600),
                pool.submit(next, leaders),
            ]
            guarded.await_waiters(name, 2)
            guarded.post("/v3/auth/user/changepw", name=name, password="new")
            calls.append(pool.submit(other.release))
            await_calls(callback, 4)
            with pytest.raises(latchkey.PermissionDenied):
                client.acquire(name + "-new")
            callback.side_effect = OSError
            await_calls(callback, 2)
            assert not any(call.done() for call in calls)
            callback.return_value, callback.side_effect = (name, "new"), None
        for call in calls:
            call.result(PATIENCE)
        assert guarded.tokens(other.name) == []


def test_logins_back_off(guarded, client, callback, name, fast_renewals):
    for i in range(8):
        client.acquire(f"{name}-{i}", ttl=600)
    started = time.monotonic()
    guarded.post("/v3/auth/user/changepw", name=name, password="new")
    await_calls(callback, 5)
    callback.return_value = name, "new"
    assert time.monotonic() - started >= 4 * _credentials.MIN_PAUSE


@pytest.mark.parametrize("fault", ["raises", "hangs"])
def test_last_result_stands_in(guarded, client, callback, name, hang, fault):
    grant = client.acquire(name, ttl=600)
    callback.side_effect = hang if fault == "hangs" else OSError
    guarded.post("/v3/auth/user/changepw", name=name, password="old")  # invalidates the token
    grant.release()
    assert callback.call_count > 1


def test_hanging_call_is_repeated(client, callback, name, hang, monkeypatch):
    monkeypatch.setattr(_credentials, "CALL_INTERVAL", 0)
    monkeypatch.setattr("latchkey._transport.LOGIN_INTERVAL", 0.1)
    callback.side_effect = lambda: hang() if callback.call_count == 1 else mock.DEFAULT
    assert client.acquire(name).held


def test_wrong_password_fails_a_new_call(client, callback, name):
    callback.return_value = name, "wrong"
    for call in client.acquire, client.holders, client.leader, lambda name: next(client.observe(name)):
        with pytest.raises(latchkey.PermissionDenied, match="authentication failed"):
            call(name)
    callback.return_value = name, "old"
    assert client.acquire(name).held


def test_invalid_result_is_not_shown(guarded, name, caplog):
    with (
        latchkey.Client(guarded.address, credentials=lambda: "root:secret", request_timeout=1) as client,
        pytest.raises(latchkey.Unavailable, match="two strings") as caught,
    ):
        client.acquire(name)
    assert "secret" not in str(caught.value) + caplog.text


def test_invalid_arguments(guarded):
    with pytest.raises(ValueError, match="combined"):
        latchkey.Client(guarded.address, user="a", password="b", credentials=lambda: ("a", "b"))
    for credentials in ("a", "b"), asyncio.sleep:
        with pytest.raises(TypeError, match="credentials"):
            latchkey.AsyncClient(guarded.address, credentials=credentials)


def test_leader_and_waiting_candidate_outlast_a_late_secret(guarded, client, callback, name):
    grants = []
    with ThreadPoolExecutor() as pool, client:
        work = lambda grant: (grants.append(grant), grant.wait_lost())  # noqa: E731
        helpers = [pool.submit(client.lead, name, work, ttl=2) for _ in range(2)]
        guarded.await_waiters(name, 1)
        eventually(lambda: grants)
        guarded.post("/v3/auth/user/changepw", name=name, password="new")
        assert grants[-1].wait_lost(PATIENCE)
        await_calls(callback, 2)
        assert not any(helper.done() for helper in helpers)
        callback.return_value = name, "new"
        eventually(lambda: grants[-1].held)


@pytest.mark.parametrize("fixed", [False, True], ids=["callback", "fixed password"])
def test_helpers_start_during_a_late_secret(guarded, callback, name, fixed):
    async def main():
        login = {"user": name, "password": "old"} if fixed else {"credentials": callback}
        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(guarded.address, **login) as client:
            await client.leader(name)
            guarded.post("/v3/auth/user/changepw", name=name, password="new")
            helpers = asyncio.gather(
                client.lead(name, lambda _: asyncio.sleep(0, "led")), anext(client.observe(name + "-empty"))
            )
            for _ in range(3):
                with pytest.raises(latchkey.PermissionDenied):
                    await client.leader(name)
            guarded.post("/v3/auth/user/changepw", name=name, password="old")
            assert await helpers == ["led", None]

    asyncio.run(main())


def test_callback_is_called_after_many_calls_hang(client, callback, name, hang, monkeypatch):
    monkeypatch.setattr(_credentials, "CALL_INTERVAL", 0)
    monkeypatch.setattr(_credentials, "PATIENCE", 0.01)
    client.holders(name)
    callback.side_effect = hang
    for _ in range(6):
        client._core.transport._token = None
        client.holders(name)
    eventually(lambda: callback.call_count >= 7)


def test_accepted_login_stands_in_after_a_wrong_one(guarded, client, callback, name):
    client.holders(name)
    callback.return_value = name, "premature"
    guarded.post("/v3/auth/user/changepw", name=name, password="old")
    with pytest.raises(latchkey.PermissionDenied):
        client.holders(name)
    callback.side_effect = OSError
    assert client.holders(name) == []


def test_denied_release_is_retried(guarded, callback, name):
    with latchkey.Client(guarded.address, user=name, password="old") as client:
        grant = client.acquire(name, ttl=600)
        guarded.post("/v3/auth/user/changepw", name=name, password="new")
        with pytest.raises(latchkey.PermissionDenied):
            grant.release()
        guarded.post("/v3/auth/user/changepw", name=name, password="old")
        eventually(lambda: not guarded.tokens(name))
