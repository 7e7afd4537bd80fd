"""A thread or task that would wait for itself forever gets Deadlock."""

import asyncio
import contextlib
import gc
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey

SHARED, TWO_OF_THREE = {"shared": True}, {"capacity": 3, "permits": 2}


@pytest.mark.parametrize("client_id", [None, "worker"])
@pytest.mark.parametrize(
    ("outer", "inner"), [({}, {}), (SHARED, {}), ({}, SHARED), (TWO_OF_THREE, TWO_OF_THREE)], ids=str
)
def test_nested_block(server, client, name, client_id, outer, inner):
    with client.lock(name, client_id=client_id, **outer) as grant:
        with pytest.raises(latchkey.Deadlock, match="already holds") as caught:
            client.acquire(name, client_id=client_id, **inner)
        assert caught.value.cycle == [(client.holders(name)[0].client_id, name)]
        assert server.tokens(name) == [grant.token]


def test_nested_block_with_a_timeout_waits(server, client, name):
    with ThreadPoolExecutor() as pool, client.lock(name) as grant:
        with pytest.raises(latchkey.NotAcquired) as caught:
            client.acquire(name, timeout=0.1)
        assert not isinstance(caught.value, latchkey.Deadlock)
        pool.submit(lambda: (server.await_waiters(name, 1), grant.release()))
        assert client.acquire(name, timeout=PATIENCE).held


def test_upgrade_of_a_lock_whose_grant_was_dropped(client, name):
    client.acquire(name, client_id="worker", shared=True)
    gc.collect()
    with pytest.raises(latchkey.Deadlock):
        client.acquire([name, name + "-other"], client_id="worker")


def test_recursion_and_wrapped_blocks(client, name):
    @client.lock(name)
    def recurse():
        recurse()

    @contextlib.contextmanager
    def wrapped():
        with client.lock(name):
            yield

    with pytest.raises(latchkey.Deadlock):
        recurse()
    with pytest.raises(latchkey.Deadlock), wrapped(), wrapped():
        pass


def test_nested_shared_lock_after_a_waiter_that_gives_up(server, client, name):
    with ThreadPoolExecutor() as pool, client.lock(name, shared=True):
        writer = pool.submit(client.acquire, name, timeout=1)
        server.await_waiters(name, 1)
        assert client.acquire(name, shared=True).held
        assert isinstance(writer.exception(), latchkey.NotAcquired)


def test_nested_shared_lock_after_a_waiter_that_stays(server, client, name, monkeypatch, caplog):
    monkeypatch.setattr("latchkey._request.NESTED_WARNING", 0)
    with ThreadPoolExecutor() as pool, client.lock(name, shared=True):
        pool.submit(client.acquire, name, timeout=PATIENCE)
        writer = server.await_waiters(name, 1)[0]["fencing_token"]
        pool.submit(lambda: (eventually(lambda: name in caplog.text), server.force_release(name, writer)))
        assert client.acquire(name, shared=True).held
        assert "holds a share" in caplog.text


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
                        await client.acquire(name)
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


def test_lock_that_a_timer_of_the_event_loop_releases_is_no_deadlock(server, name):
    program = """
import asyncio, latchkey, sys
async def main():
    async with latchkey.AsyncClient(sys.argv[1]) as client:
        grant = await client.acquire(sys.argv[2], client_id="worker")
        asyncio.get_running_loop().call_later(0.2, lambda: asyncio.ensure_future(grant.release()))
        print((await client.acquire(sys.argv[2], client_id="worker")).held)
asyncio.run(main())
"""
    assert run_program(program, server.address, name) == ["True"]


def test_grant_that_no_other_thread_releases(server, client, name):
    def upgrade():
        grant = client.acquire(name, client_id="worker", shared=True)
        with pytest.raises(latchkey.NotAcquired) as caught:
            client.acquire(name, client_id="worker", timeout=0.1)
        assert not isinstance(caught.value, latchkey.Deadlock)
        server.await_waiters(name, 0)
        assert server.tokens(name) == [grant.token]

    with ThreadPoolExecutor() as pool:
        pool.submit(upgrade).result()


def test_only_thread_gets_deadlock_without_a_wait(server, name):
    program = """
import latchkey, sys
with latchkey.Client(sys.argv[1]) as client:
    grant = client.acquire(sys.argv[2], client_id="worker")
    try:
        client.acquire(sys.argv[2], client_id="worker")
    except latchkey.Deadlock:
        print("deadlock")
"""
    assert run_program(program, server.address, name) == ["deadlock"]
