"""A thread or task that would wait for itself gets Deadlock."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, run_program

import latchkey
from latchkey import _request

SHARED, TWO_OF_THREE = {"shared": True}, {"capacity": 3, "permits": 2}


@pytest.mark.parametrize("client_id", [None, "worker"])
@pytest.mark.parametrize(
    ("outer", "inner"), [({}, {}), (SHARED, {}), ({}, SHARED), (TWO_OF_THREE, TWO_OF_THREE)], ids=str
)
def test_nested_block(server, client, name, client_id, outer, inner):
    with client.lock(name, client_id=client_id, **outer) as grant:
        with pytest.raises(latchkey.Deadlock, match="already holds") as caught:
            client.acquire(name, client_id=client_id, timeout=PATIENCE, **inner)
        assert isinstance(caught.value, latchkey.NotAcquired)
        assert caught.value.cycle == [(client.holders(name)[0].client_id, name)]
        assert server.tokens(name) == [grant.token]


def test_upgrade_of_an_acquired_lock(client, name):
    client.acquire(name, client_id="worker", shared=True)
    with pytest.raises(latchkey.Deadlock):
        client.acquire([name, name + "-other"], client_id="worker", timeout=PATIENCE)


def test_recursion_and_wrapped_blocks(client, name):
    @client.lock(name, timeout=PATIENCE)
    def recurse():
        recurse()

    @contextlib.contextmanager
    def wrapped():
        with client.lock(name, timeout=PATIENCE):
            yield

    with pytest.raises(latchkey.Deadlock):
        recurse()
    with pytest.raises(latchkey.Deadlock), wrapped(), wrapped():
        pass


def test_nested_shared_lock_after_a_waiter(server, client, name):
    with ThreadPoolExecutor() as pool, client.lock(name, shared=True):
        client.acquire(name, shared=True).release()
        pool.submit(client.acquire, name)
        server.await_waiters(name, 1)
        with pytest.raises(latchkey.Deadlock):
            client.acquire(name, shared=True, timeout=PATIENCE)


def test_task(server, name):
    async def main():
        @contextlib.asynccontextmanager
        async def wrapped():
            async with client.lock(name):
                yield

        async with latchkey.AsyncClient(server.address) as client:
            for block in client.lock(name), wrapped():
                async with block:
                    with pytest.raises(latchkey.Deadlock):
                        await client.acquire(name, timeout=PATIENCE)
                    other = asyncio.create_task(client.acquire(name))
                    await asyncio.to_thread(server.await_waiters, name, 1)
                await (await other).release()

    asyncio.run(main())


@pytest.mark.parametrize("timeout", [None, PATIENCE])
@pytest.mark.parametrize("client_id", [None, "worker"])
@pytest.mark.parametrize("form", ["acquire", "context manager"])
def test_lock_that_another_thread_releases_is_no_deadlock(server, client, name, form, client_id, timeout):
    """FastAPI, for one, enters and leaves a dependency in any thread of its pool."""

    @contextlib.contextmanager
    def dependency():
        with client.lock(name, client_id=client_id):
            yield

    if form == "acquire":
        release = client.acquire(name, client_id=client_id).release
    else:
        manager = dependency()
        manager.__enter__()
        release = lambda: manager.__exit__(None, None, None)  # noqa: E731
    releasing = threading.Thread(target=lambda: (server.await_waiters(name, 1), release()), daemon=True)
    releasing.start()
    assert client.acquire(name, client_id=client_id, timeout=timeout).held
    releasing.join()


def test_permit_that_another_task_releases_is_no_deadlock(server, name):
    async def work(grant):
        await asyncio.to_thread(server.await_waiters, name, 1)
        await grant.release()

    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            task = asyncio.create_task(work(await client.acquire(name, capacity=1, client_id="dispatcher")))
            assert (await client.acquire(name, capacity=1, client_id="dispatcher")).held
            await task

    asyncio.run(main())


@pytest.mark.parametrize("timeout", [None, 0.1])
def test_grant_that_no_other_thread_releases(server, client, name, timeout, monkeypatch):
    monkeypatch.setattr(_request, "HANDOVER_WAIT", 0.1)

    def upgrade():
        grant = client.acquire(name, client_id="worker", shared=True)
        with pytest.raises(latchkey.Deadlock, match="already holds"):
            client.acquire(name, client_id="worker", timeout=timeout)
        server.await_waiters(name, 0)
        assert server.tokens(name) == [grant.token]

    with ThreadPoolExecutor() as pool:
        pool.submit(upgrade).result()


def test_only_thread_gets_deadlock_without_a_wait(server, name):
    program = """
import latchkey, sys
latchkey._request.HANDOVER_WAIT = 3600
with latchkey.Client(sys.argv[1]) as client:
    grant = client.acquire(sys.argv[2], client_id="worker")
    try:
        client.acquire(sys.argv[2], client_id="worker")
    except latchkey.Deadlock:
        print("deadlock")
"""
    assert run_program(program, server.address, name) == ["deadlock"]
