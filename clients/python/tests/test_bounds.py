"""hold_at_most and hold_at_least."""

import asyncio
import math
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey
from latchkey import _session
from latchkey._responses import CLOSE_SESSION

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


def test_equal_bounds_are_no_loss(server, client, name):
    started = time.monotonic()
    assert client.skip_if_busy(name, hold_at_least=1, hold_at_most=1)(lambda: "ran")() == "ran"
    assert time.monotonic() - started >= 1
    assert server.tokens(name) == []


def test_loss_ends_the_minimum(server, client, name, fast_renewals):
    with ThreadPoolExecutor() as pool:
        job = pool.submit(client.lock(name, hold_at_least=600)(lambda: None))
        eventually(lambda: any(session.released for session in client._core.sessions.copy()))
        server.force_release(name, *server.tokens(name))
        with pytest.raises(latchkey.LockLost, match="force-released"):
            job.result(PATIENCE)


def test_cancelled_release_keeps_the_minimum(server, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as client:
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


def test_exit_waits_for_the_minimum_but_a_child_does_not(server, name):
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
    assert run_program(program, server.address, name) == ["True"]
    assert server.tokens(name) == []


def test_maximum_frees_the_rest_of_a_lost_set(server, client, name, fast_renewals):
    grant = client.acquire([name, name + "-other"], ttl=600, hold_at_most=2)
    server.http.post(
        "/api/v1/locks/force-release", json={"lock_key": name, "fencing_token": grant.tokens[name]}
    )
    eventually(lambda: not server.tokens(name + "-other"))
    assert not grant.held
