"""hold_at_most and hold_at_least."""

import asyncio
import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey
from latchkey import _session
from latchkey._responses import ACQUIRE, CLOSE_SESSION

BOUND = 0.5


@pytest.mark.parametrize(
    ("least", "most"), [(2, 1), (-1, None), (math.inf, None), (math.nan, 1), (0, 0), (0, math.nan)]
)
def test_invalid_bounds(client, name, least, most):
    with pytest.raises(ValueError, match="hold_at"):
        client.acquire(name, hold_at_least=least, hold_at_most=most)


def test_hanging_holder_is_told_before_the_release(server, endpoint, name):
    held = []
    with (
        latchkey.Client(endpoint.address) as client,
        pytest.raises(latchkey.HoldLimitReached),
        client.lock(name, ttl=600, hold_at_most=BOUND) as grant,
    ):
        endpoint.responses[CLOSE_SESSION] = lambda _: held.append(grant.held)
        assert grant.remaining <= BOUND
        eventually(lambda: not server.tokens(name))
    assert not any(held)


def test_coroutine_is_cancelled_before_the_release(server, client, name, monkeypatch):
    monkeypatch.setattr(_session, "NOTICE_TIMEOUT", 600)

    @client.lock(name, ttl=600, hold_at_most=BOUND)
    async def hang():
        time.sleep(BOUND + 0.2)  # noqa: ASYNC251
        assert server.tokens(name)
        await asyncio.sleep(PATIENCE)

    with pytest.raises(latchkey.HoldLimitReached):
        asyncio.run(hang())
    eventually(lambda: not server.tokens(name))


def test_blocked_event_loop_does_not_keep_the_lock(server, name, monkeypatch):
    monkeypatch.setattr(_session, "NOTICE_TIMEOUT", 0.01)

    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            grant = await client.acquire(name, ttl=600, hold_at_most=BOUND)
            eventually(lambda: not server.tokens(name))
            grant.check()

    with pytest.raises(latchkey.HoldLimitReached):
        asyncio.run(main())


def test_equal_bounds_are_no_loss(server, strict_node, name):
    client = latchkey.Client(strict_node)
    started = time.monotonic()
    assert client.skip_if_busy(name, hold_at_least=1, hold_at_most=1)(lambda: "ran")() == "ran"
    assert time.monotonic() - started >= 1
    assert server.tokens(name) == []


def test_loss_ends_the_minimum(server, strict_node, name, fast_renewals):
    with ThreadPoolExecutor() as pool, latchkey.Client(strict_node) as client:
        job = pool.submit(client.lock(name, hold_at_least=600)(lambda: None))
        eventually(lambda: any(session.released for session in client._core.sessions.copy()))
        server.force_release(name, *server.tokens(name))
        with pytest.raises(latchkey.LockLost, match="force-released"):
            job.result(PATIENCE)


@pytest.mark.parametrize("strict", [False, True])
def test_cancelled_release_keeps_the_minimum(server, strict_node, name, strict):
    async def main():
        async with latchkey.AsyncClient(strict_node if strict else server.address) as client:
            started = time.monotonic()
            grant = await client.acquire(name, ttl=600, hold_at_least=BOUND)
            releasing = asyncio.create_task(grant.release())
            await asyncio.sleep(0)
            releasing.cancel()
            await client.acquire(name, timeout=PATIENCE)
            assert time.monotonic() - started >= BOUND

    asyncio.run(main())


def test_grant_of_a_cancelled_acquire_has_no_minimum(server, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            acquiring = asyncio.create_task(client.acquire(name, hold_at_least=2 * PATIENCE))
            await asyncio.sleep(0)
            eventually(lambda: any(session.tokens for session in client._core.sessions.copy()))
            acquiring.cancel()
            await client.acquire(name, timeout=PATIENCE)

    asyncio.run(main())


@pytest.mark.parametrize("end", ["cancel", "close"])
def test_grant_whose_response_is_lost_has_no_minimum(server, endpoint, client, name, end):
    names, granted = [name, "z" + name], threading.Event()

    def lose_response(request):
        if server.http.post(ACQUIRE, json=request).status_code == 200:
            granted.set()
        return 502, {}

    async def main():
        async with latchkey.AsyncClient(endpoint.address) as other:
            acquiring = asyncio.create_task(other.acquire(names, hold_at_least=600))
            assert await asyncio.to_thread(granted.wait, PATIENCE)
            if end == "cancel":
                acquiring.cancel()
                await asyncio.wait([acquiring])
        await asyncio.gather(acquiring, return_exceptions=True)

    endpoint.responses[ACQUIRE] = lose_response
    asyncio.run(main())
    client.acquire(names, timeout=0)


def test_cancelled_waiter_lifts_no_other_minimum(server, client, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as other:
            await (await other.acquire(name, client_id="job", hold_at_least=600)).release()
            waiting = asyncio.create_task(other.acquire(name, client_id="job", hold_at_least=600))
            await asyncio.to_thread(server.await_waiters, name, 1)
            waiting.cancel()

    asyncio.run(main())
    with pytest.raises(latchkey.NotAcquired, match="minimum hold of its last holder, 'job', has"):
        client.acquire(name, timeout=0)


def test_exit_waits_for_the_minimum_but_a_child_does_not(server, strict_node, name):
    program = """
import atexit, os, sys, time
atexit.register(lambda: print(time.monotonic() - started >= 1))
import latchkey
client, started = latchkey.Client(sys.argv[1]), time.monotonic()
grant = client.acquire(sys.argv[2], ttl=600, hold_at_least=1)
if os.fork() == 0:
    grant.release()
    client.close()
    os._exit(0)
os.wait()
"""
    assert run_program(program, strict_node, name) == ["True"]


def test_maximum_frees_the_rest_of_a_lost_set(server, client, name, fast_renewals):
    grant = client.acquire([name, name + "-other"], ttl=600, hold_at_most=2)
    server.http.post(
        "/api/v1/locks/force-release", json={"lock_key": name, "fencing_token": grant.tokens[name]}
    )
    eventually(lambda: not server.tokens(name + "-other"))
    assert not grant.held


@pytest.mark.parametrize("end", ["release", "close", "exit", "SIGTERM", "crash", "asyncio.timeout"])
def test_server_keeps_the_minimum(server, client, name, end):
    program = """
import asyncio, contextlib, latchkey, os, signal, sys
address, end, *names = sys.argv[1:]
client = latchkey.Client(address)
options = {"ttl": 2 if end in ("close", "exit", "crash") else 600, "hold_at_least": 600}

async def time_out():
    async with latchkey.AsyncClient(address) as client, asyncio.timeout(None) as limit:
        async with client.lock(names, **options):
            limit.reschedule(0)
            await asyncio.sleep(600)

if end == "asyncio.timeout":
    with contextlib.suppress(TimeoutError):
        asyncio.run(time_out())
elif end == "SIGTERM":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with client, client.lock(names, **options):
        signal.raise_signal(signal.SIGTERM)
else:
    grant = client.acquire(names, **options)
    {"release": grant.release, "close": client.close, "exit": sys.exit, "crash": lambda: os._exit(0)}[end]()
"""
    names = [name, "z" + name]  # on two shards
    run_program(program, server.address, end, *names)
    eventually(lambda: not any(map(server.tokens, names)))
    for one in names:
        with pytest.raises(latchkey.NotAcquired, match="minimum hold"):
            client.acquire(one, timeout=0)


def test_client_keeps_a_minimum_that_the_grant_does_not_report(endpoint, name):
    def drop_field(request):
        del request["hold_at_least_ms"]

    endpoint.responses[ACQUIRE] = drop_field
    with latchkey.Client(endpoint.address) as client:
        started = time.monotonic()
        client.acquire(name, hold_at_least=BOUND).release()
        assert time.monotonic() - started >= BOUND


def test_wait_for_a_minimum_keeps_nothing_else(server, strict_node, client, name, fast_renewals):
    with ThreadPoolExecutor() as pool, client.lock(name + "-busy"):
        closing = latchkey.Client(strict_node)
        kept = closing.acquire(name, ttl=600, hold_at_least=PATIENCE)
        other, candidate = closing.acquire(name + "-other"), closing.elect(name + "-election")
        candidate.wait_leader(PATIENCE)
        waiter = pool.submit(closing.acquire, name + "-busy", ttl=600)
        server.await_waiters(name + "-busy", 1)
        closed = pool.submit(closing.close)
        assert "closed" in str(waiter.exception(PATIENCE))
        server.await_waiters(name + "-busy", 0)
        other.release()
        candidate.close()
        assert server.tokens(name + "-other") + server.tokens(name + "-election") == []
        assert not closed.done()
        server.force_release(name, kept.token)
