"""The leader helper and its observers, together with etcd's election calls."""

import asyncio
import base64
import os
import queue
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _keys


def encode(text):
    return base64.b64encode(text.encode()).decode()


def campaign(server, name, value):
    """Returns the key of an etcd candidate after it is elected."""
    lease = server.post("/v3/lease/grant", TTL=600)["ID"]
    return server.post("/v3/election/campaign", name=encode(name), lease=lease, value=encode(value))["leader"]


@pytest.fixture
def no_polling(monkeypatch):
    """Only a watch can end a wait."""
    monkeypatch.setattr(_keys, "POLL_INTERVAL", 3600)
    monkeypatch.setattr(_keys, "WATCH_INTERVAL", 3600)


@pytest.fixture
def pool(client):
    with ThreadPoolExecutor() as pool:
        yield pool
        client.close()


def test_default_value_names_the_process(client, name):
    assert client.lead(name, lambda _: client.leader(name).value) == f"{socket.gethostname()}:{os.getpid()}"


def test_shares_an_election_with_etcd(server, client, pool, name, no_polling):
    def work(grant):
        leader = server.post("/v3/election/leader", name=encode(name))["kv"]
        assert leader["key"] == encode(f"{name}/{int(leader['lease']):x}")
        assert (leader["value"], int(leader["create_revision"])) == (encode("pythön"), grant.token)
        following = pool.submit(campaign, server, name, "second")
        server.await_waiters(name, 1)
        return following

    first = campaign(server, name, "first")
    leading = pool.submit(client.lead, name, work, value="pythön", ttl=600)
    server.await_waiters(name, 1)
    assert client.leader(name) == latchkey.Leader("first", int(first["rev"]))
    assert not leading.done()
    server.post("/v3/election/resign", leader=first)
    second = leading.result(PATIENCE).result(PATIENCE)
    assert client.leader(name) == latchkey.Leader("second", int(second["rev"]))


def test_failure_of_the_function_resigns(client, name):
    for error in KeyError, latchkey.LockLost, latchkey.Unavailable:

        def work(_grant, error=error):
            raise error

        with pytest.raises(latchkey.NestedCallFailed if error is latchkey.Unavailable else error):
            client.lead(name, work, ttl=600)
        assert client.leader(name) is None


@pytest.mark.parametrize(
    "stop", [lambda _: None, latchkey.Grant.check, lambda _: 1 / 0], ids=["return", "check", "fail"]
)
def test_campaigns_again_after_a_loss(server, client, name, fast_renewals, stop):
    tokens = []

    def work(grant):
        tokens.append(grant.token)
        if len(tokens) > 1:
            return "result"
        server.force_release(name, grant.token)
        assert grant.wait_lost(PATIENCE)
        return stop(grant)

    assert client.lead(name, work, ttl=600) == "result"
    assert tokens[0] < tokens[1]


def test_candidate_whose_key_was_deleted_does_not_lead(server, client, pool, name):
    first = campaign(server, name, "first")
    leading = pool.submit(client.lead, name, lambda grant: server.tokens(name) == [grant.token])
    server.force_release(name, server.await_waiters(name, 1)[0]["fencing_token"])
    server.post("/v3/election/resign", leader=first)
    assert leading.result(PATIENCE)


def test_lost_response_creates_one_candidate(server, proxy, pool, name):
    proxy.lose_response_to = "candidate_value"
    with latchkey.Client(proxy.address, request_timeout=PATIENCE) as client:
        leading = pool.submit(client.lead, name, lambda grant: grant.token)
        (token,) = eventually(lambda: server.tokens(name))
        proxy.lose_response_to = None
        assert leading.result(PATIENCE) == token


def test_outage_stops_the_leader_before_its_successor_starts(proxy, client, pool, name):
    grants = queue.SimpleQueue()
    with latchkey.Client(proxy.address, request_timeout=0.5) as cut_off:
        pool.submit(cut_off.lead, name, lambda grant: (grants.put(grant), grant.wait_lost()), ttl=2)
        first = grants.get(timeout=PATIENCE)
        proxy.flowing.clear()
        assert client.lead(name, lambda _: first.held) is False
        proxy.flowing.set()
        assert grants.get(timeout=PATIENCE).token > first.token


def test_close_resigns_after_the_function_has_returned(server, client, pool, name):
    started, leaders = threading.Event(), []

    def work(grant):
        started.set()
        grant.wait_lost()
        threading.Event().wait(0.1)
        leaders.append(server.tokens(name) == [grant.token])

    leading = pool.submit(client.lead, name, work, ttl=600)
    assert started.wait(PATIENCE)
    client.close()
    assert (leaders, server.tokens(name)) == ([True], [])
    assert "closed" in str(leading.exception(PATIENCE))


def test_close_in_the_leading_thread(server, client, name):
    """A signal handler does that."""
    with pytest.raises(latchkey.Error, match="closed"):
        client.lead(name, lambda _: client.close(), ttl=600)
    eventually(lambda: not server.tokens(name))


def test_observe(server, client, pool, name, no_polling):
    leaders = client.observe(name)
    assert next(leaders) is None
    following = pool.submit(next, leaders)
    key = campaign(server, name, "first")
    assert following.result(PATIENCE) == latchkey.Leader("first", int(key["rev"]))
    following = pool.submit(next, leaders)
    server.post("/v3/election/proclaim", leader=key, value=encode("changed"))
    assert following.result(PATIENCE).value == "changed"
    server.post("/v3/election/resign", leader=key)
    assert next(leaders) is None
    rest = pool.submit(list, leaders)
    client.close()
    assert rest.result(PATIENCE) == []


def test_asyncio(server, name, fast_renewals):
    async def main():
        stopped = []

        async def work(grant):
            try:
                await asyncio.Event().wait()
            finally:
                stopped.append(grant.token)

        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as client:
            leading = asyncio.create_task(client.lead(name, work, value="me", ttl=600))
            leaders = (leader async for leader in client.observe(name) if leader)
            first = await anext(leaders)
            await asyncio.to_thread(eventually, lambda: any(s.tokens for s in client._core.sessions.copy()))
            server.force_release(name, first.token)
            second = await anext(leaders)
            assert (stopped, second.value, await client.leader(name)) == ([first.token], "me", second)
            assert [holder.token for holder in await client.holders(name)] == [second.token]
            leading.cancel()
            with pytest.raises(asyncio.CancelledError):
                await leading
            assert await client.lead(name, lambda _: asyncio.sleep(0, "result")) == "result"

    asyncio.run(main())


def test_invalid_arguments(client, name):
    async def coroutine(_grant):
        pass

    def generator(_grant):
        yield

    for election, options in ("", {}), (name, {"ttl": 0}), (name, {"value": "latchkey.lock/1 {}"}):
        with pytest.raises(ValueError):
            client.lead(election, print, **options)
    for function, options in (coroutine, {}), (generator, {}), (print, {"value": b"bytes"}):
        with pytest.raises(TypeError):
            client.lead(name, function, **options)


@pytest.mark.parametrize("size", [1600_000, 3000_000])
def test_oversized_value_is_a_permanent_error(client, pool, name, size):
    with pytest.raises(latchkey.RequestError, match="large"):
        pool.submit(client.lead, name, print, value="x" * size).result(PATIENCE)
