import asyncio

import pytest
from conftest import PATIENCE

import latchkey


def run(server, scenario):
    async def main():
        async with latchkey.AsyncClient(server.address, request_timeout=PATIENCE) as client:
            await scenario(client)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_tasks_exclude_each_other(server, name):
    log = []

    async def work(client):
        async with client.lock(name, ttl=30) as grant:
            log.append(grant.token)
            await asyncio.sleep(0.002)
            log.append(grant.token)

    run(server, lambda client: asyncio.gather(*(work(client) for _ in range(20))))
    assert log == sorted(log)
    assert len(set(log)) == 20


def test_waiters_do_not_starve_other_calls(server, name):
    count = 150

    async def wait(client):
        async with client.lock(name, ttl=30, shared=True):
            pass

    async def scenario(client):
        async with client.lock(name, ttl=30):
            waiters = asyncio.gather(*(wait(client) for _ in range(count)))
            await asyncio.to_thread(server.await_waiters, name, count)
        await waiters

    run(server, scenario)


def test_loss_cancels_the_block(server, name):
    async def scenario(client):
        with pytest.raises(latchkey.LockLost, match="force-released"):
            async with client.lock(name, ttl=6) as grant:
                await asyncio.to_thread(server.force_release, name, grant.token)
                await asyncio.sleep(PATIENCE)
                pytest.fail("the block was not cancelled")
        await grant.wait_lost()
        assert asyncio.current_task().cancelling() == 0

    run(server, scenario)


def test_early_release_and_own_timeout_pass_through(server, name):
    async def scenario(client):
        async with client.lock(name) as grant:
            await grant.release()
            await asyncio.sleep(0.01)
        with pytest.raises(TimeoutError):
            async with client.lock(name):
                await asyncio.wait_for(asyncio.Event().wait(), 0.01)

    run(server, scenario)


def test_cancellation_at_any_point_leaves_nothing(server, name):
    async def hold(client, held):
        async with client.lock(name, ttl=600):
            held.set()
            await asyncio.sleep(PATIENCE)

    async def scenario(client):
        delay, held = 0.0001, asyncio.Event()
        while not held.is_set():
            task = asyncio.create_task(hold(client, held))
            await asyncio.sleep(delay)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            delay *= 1.2
        async with client.lock(name, timeout=PATIENCE):
            await asyncio.to_thread(server.await_waiters, name, 0)

    run(server, scenario)
