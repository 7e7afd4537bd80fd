"""A session serves one lock after another."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey
from latchkey import _acquisition, _idle, _keys, _lifetime, _renewer, _reuse_check
from latchkey._claim import SessionId, Span
from latchkey._idle import IdleSession, IdleSessions
from latchkey._responses import ACQUIRE, CLOSE_SESSION, OPEN_SESSION, RELEASE, RENEW_SESSION, VALIDATE

TTL = 600
OUTAGE = 502, {}


@pytest.fixture
def quiet(monkeypatch, no_renewals):
    """Keeps a slow machine from adding requests."""
    for constant in "_pacing.MIN_PATIENCE", "_waiting.FIRST_REFRESH", "_reuse_check.READ_DELAY":
        monkeypatch.setattr("latchkey." + constant, PATIENCE)


@pytest.fixture
def warm(endpoint, name, quiet):
    """A client with one idle session, whose ID is `warm.idle`."""
    with latchkey.Client(endpoint.address, request_timeout=PATIENCE) as client:
        client.idle = cycle(client, name)
        assert endpoint.paths == [OPEN_SESSION, ACQUIRE, RELEASE]
        endpoint.paths.clear()
        yield client


def cycle(client, name, **options):
    """Returns the ID of the session."""
    with client.lock(name, **{"ttl": TTL} | options) as grant:
        return grant._session.id


def exists(server, session):
    return server.http.post(RENEW_SESSION, json={"session_id": session}).status_code == 200


def lose_first_response(server, endpoint, path):
    def respond(request):
        del endpoint.responses[path]
        server.post(path, **request)
        return OUTAGE

    endpoint.responses[path] = respond


@pytest.mark.parametrize("options", [{}, {"shared": True}, {"capacity": 2}, {"timeout": 0}], ids=str)
def test_free_lock_takes_two_requests(server, endpoint, warm, name, options):
    assert cycle(warm, name + "-other", **options) == warm.idle
    warm.acquire(name, ttl=TTL, **options).release()
    warm.lock(name, ttl=TTL, **options)(lambda: None)()
    assert endpoint.paths == [ACQUIRE, RELEASE] * 3
    assert server.tokens(name) == []


def test_free_lock_takes_two_requests_in_asyncio(endpoint, name, quiet):
    async def main():
        async with latchkey.AsyncClient(endpoint.address) as client:
            async with client.lock(name, ttl=TTL):
                pass
            await (await client.acquire(name, ttl=TTL)).release()

    asyncio.run(main())
    assert endpoint.paths == [OPEN_SESSION] + [ACQUIRE, RELEASE] * 2


def test_sessions_are_kept_by_shard_and_ttl(warm, name):
    calls = [(name, TTL), ("z" + name, TTL), (name, TTL - 1)]
    first, second = ([cycle(warm, one, ttl=ttl) for one, ttl in calls] for _ in range(2))
    assert first == second
    assert len(set(first)) == 3


def test_other_calls_open_and_close_a_session(server, endpoint, warm, name):
    used = [
        cycle(warm, [name, name + "-other"]),
        warm.lead(name, lambda grant: grant._session.id, ttl=TTL),
        cycle(warm, name, ttl=TTL + 1),
        cycle(warm, name + "-job", hold_at_least=1),
    ]
    assert RELEASE not in endpoint.paths
    assert not any(exists(server, session) for session in used)
    assert cycle(warm, name) == warm.idle


def test_refusal_keeps_the_session(endpoint, client, warm, name):
    with client.lock(name), pytest.raises(latchkey.NotAcquired):
        warm.acquire(name, ttl=TTL, timeout=0)
    assert cycle(warm, name) == warm.idle
    assert endpoint.paths == [ACQUIRE, ACQUIRE, RELEASE]


@pytest.mark.parametrize("fresh", [0, 1], ids=["renewed", "skipped"])
def test_lease_counts_from_the_last_renewal(endpoint, warm, name, monkeypatch, fresh):
    monkeypatch.setattr(_acquisition, "FRESH", fresh)
    began = _lifetime.clock()
    grant = warm.acquire(name, ttl=TTL)
    assert endpoint.requests[ACQUIRE]["skip_renewal"] == fresh
    assert (grant._session.lifetime.until < began + TTL * _lifetime.SAFE_SHARE) == fresh


def test_old_session_is_dropped(endpoint, warm, name, monkeypatch):
    monkeypatch.setattr(_idle, "clock", lambda: _lifetime.clock() + TTL * _idle.MAX_AGE)
    assert cycle(warm, name) != warm.idle
    assert endpoint.paths == [OPEN_SESSION, ACQUIRE, RELEASE]


@pytest.mark.parametrize("timeout", [0, None])
def test_revoked_session_is_replaced(server, endpoint, warm, name, timeout):
    server.post(CLOSE_SESSION, session_id=warm.idle)
    assert cycle(warm, name, timeout=timeout) != warm.idle
    assert endpoint.paths == [ACQUIRE, OPEN_SESSION, ACQUIRE, RELEASE]


def test_session_that_expires_before_its_first_renewal_is_replaced(server, endpoint, client, name):
    endpoint.responses[RENEW_SESSION] = OUTAGE
    with ThreadPoolExecutor() as pool, latchkey.Client(endpoint.address) as other:
        idle = cycle(other, name, ttl=2)
        with client.lock(name):
            waiting = pool.submit(cycle, other, name, ttl=2)
            eventually(lambda: endpoint.paths.count(OPEN_SESSION) > 1)
            endpoint.responses.clear()
        assert waiting.result(PATIENCE) != idle


@pytest.mark.parametrize("suffix", ["", "-other"])
def test_late_copy_of_an_acquire_ends_at_the_next_call(server, endpoint, warm, name, suffix):
    server.post(ACQUIRE, **endpoint.requests[ACQUIRE])
    fallback = cycle(warm, name + suffix, timeout=0)
    assert endpoint.paths == [ACQUIRE, CLOSE_SESSION, OPEN_SESSION, ACQUIRE, VALIDATE, CLOSE_SESSION]
    assert "sole_lock" not in endpoint.requests[ACQUIRE]
    assert (server.tokens(name), exists(server, fallback)) == ([], False)


@pytest.mark.parametrize("path", [ACQUIRE, RELEASE])
def test_retry_reports_no_loss_and_closes_the_session(server, endpoint, warm, name, caplog, path):
    lose_first_response(server, endpoint, path)
    assert cycle(warm, name) == warm.idle
    assert endpoint.paths[-2:] == [RELEASE, CLOSE_SESSION]
    assert (exists(server, warm.idle), caplog.text) == (False, "")


@pytest.mark.parametrize("retried", [False, True])
def test_release_reports_a_force_release(server, endpoint, warm, name, retried):
    if retried:
        lose_first_response(server, endpoint, RELEASE)
    with pytest.raises(latchkey.LockLost, match="force-released"), warm.lock(name, ttl=TTL) as grant:
        server.force_release(name, grant.token)
    assert not exists(server, warm.idle)


def test_holder_notices_a_force_release_in_the_first_part_of_the_ttl(server, warm, name, monkeypatch):
    monkeypatch.setattr(_renewer, "MAX_RENEWAL_INTERVAL", 0.02)
    monkeypatch.setattr(_renewer, "REUSE_DELAY", 1)
    grant = warm.acquire(name, ttl=TTL)
    server.force_release(name, grant.token)
    assert grant.wait_lost(PATIENCE)


def test_former_holder_leaves_the_session_alone(server, endpoint, warm, name):
    former = warm.acquire(name, ttl=TTL)
    former.release()
    grant = warm.acquire(name, ttl=TTL)
    former.release()
    former._session.abort()
    grant.release()
    warm.close()
    assert endpoint.paths == [ACQUIRE, RELEASE] * 2
    assert exists(server, warm.idle)


def test_cancelled_waiter_closes_the_session(server, client, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as other:
            await (await other.acquire(name, ttl=TTL)).release()
            with client.lock(name):
                waiting = asyncio.create_task(other.acquire(name, ttl=TTL))
                (waiter,) = await asyncio.to_thread(server.await_waiters, name, 1)
                waiting.cancel()
                await asyncio.to_thread(eventually, lambda: not exists(server, waiter["session_id"]))

    asyncio.run(main())


def test_waiter_reads_the_lock_before_it_may_renew(server, endpoint, client, warm, name, monkeypatch):
    monkeypatch.setattr(_reuse_check, "READ_DELAY", 0)
    monkeypatch.setattr(_reuse_check, "READ_INTERVAL", 0.01)
    monkeypatch.setattr(_renewer, "MAX_RENEWAL_INTERVAL", 0.01)
    monkeypatch.setattr(_renewer, "REUSE_DELAY", 1)
    with ThreadPoolExecutor() as pool:
        with client.lock(name):
            waiting = pool.submit(cycle, warm, name)
            eventually(lambda: endpoint.paths.count(VALIDATE) > 2)
            assert RENEW_SESSION not in endpoint.paths
        assert waiting.result(PATIENCE) == warm.idle


@pytest.mark.parametrize("timeout", [0, None])
def test_outage_fails_the_call(proxy, name, timeout):
    with latchkey.Client(proxy.address, request_timeout=PATIENCE) as client:
        cycle(client, name)
        client._core.transport.timeout = 0.2
        proxy.flowing.clear()
        with pytest.raises(latchkey.Unavailable, match="within 0.2 s"):
            client.acquire(name, ttl=TTL, timeout=timeout)
        proxy.flowing.set()


def test_call_leaves_a_frozen_node(server, proxy, name):
    with latchkey.Client([proxy.address, server.address]) as client:
        idle = cycle(client, name)
        proxy.flowing.clear()
        grant = client.acquire(name, ttl=TTL)
        assert (grant._session.id, client._core.transport.calls.preferred) == (idle, 1)


@pytest.mark.parametrize("callback", [False, True])
def test_restricted_user(guarded, name, callback):
    permission = {"permType": "READWRITE", **_keys.all_keys(name)}
    guarded.post("/v3/auth/role/add", name=name)
    guarded.post("/v3/auth/role/grant", name=name, perm=permission)
    guarded.post("/v3/auth/user/add", name=name, password="old")
    guarded.post("/v3/auth/user/grant", user=name, role=name)
    login = {"credentials": lambda: (name, "old")} if callback else {"user": name, "password": "old"}
    with latchkey.Client(guarded.address, request_timeout=PATIENCE, **login) as client:
        eventually(lambda: cycle(client, name + "/a") == cycle(client, name + "/b"))
        with pytest.raises(latchkey.PermissionDenied):
            cycle(client, name + "-other")
        cycle(client, name)
        guarded.post("/v3/auth/user/changepw", name=name, password="new")
        with pytest.raises(latchkey.PermissionDenied, match="authentication failed"):
            cycle(client, name)
        client._core.transport.timeout = 0.1
        guarded.post("/v3/auth/user/changepw", name=name, password="old")


def test_threads_never_share_a_session(client, name):
    in_use, guard = set(), threading.Lock()

    def work(i):
        with client.lock(f"{name}-{i % 3}", ttl=TTL, shared=True) as grant, contextlib.ExitStack() as stack:
            with guard:
                assert grant._session.id not in in_use
                in_use.add(grant._session.id)
            stack.callback(in_use.remove, grant._session.id)
            client.holders(name)

    with ThreadPoolExecutor(40) as pool:
        list(pool.map(work, range(120)))


def test_child_does_not_inherit_idle_sessions(server, name):
    program = """
import latchkey, os, sys
client = latchkey.Client(sys.argv[1])
def cycle():
    with client.lock(sys.argv[2], ttl=600) as grant:
        return grant._session.id
idle = cycle()
if os.fork() == 0:
    print(cycle() == idle)
    sys.exit()
os.wait()
"""
    assert run_program(program, server.address, name) == ["False"]


def test_idle_sessions_are_bounded(monkeypatch):
    monkeypatch.setattr(_idle, "MAX_SESSIONS", 3)
    monkeypatch.setattr(_idle, "MAX_GROUPS", 2)

    def kept(*starts):
        """Puts a session for each start of a span, and returns the positions of those that remain."""
        idle = IdleSessions()
        for i, start in enumerate(starts):
            idle.put(IdleSession(SessionId(i, None, Span(start, b"")), TTL, _lifetime.clock()), TTL)
        return [one.session.id for one in iter(lambda: idle.take("z", TTL), None)]

    assert kept(b"a", b"a", b"a", b"a") == [3, 2, 1]
    assert kept(b"a", b"b", b"c") == [2, 1]
