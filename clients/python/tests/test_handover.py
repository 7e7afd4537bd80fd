"""Locks that a task or a pool's thread acquires for other code, which may work with only the token."""

import asyncio
import contextlib
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _session

pytestmark = pytest.mark.usefixtures("fast_checks")


@pytest.fixture
def other(server):
    client = latchkey.AsyncClient(server.address, request_timeout=PATIENCE)
    yield client
    asyncio.run(client.close())


async def until(condition):
    await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and condition())


async def checks():
    await asyncio.sleep(0)
    gc.collect()
    await asyncio.sleep(10 * _session.CHECK_INTERVAL)


async def in_group(*coroutines):
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(coroutine) for coroutine in coroutines]
    return [task.result() for task in tasks]


async def polled(coroutine):
    task = asyncio.create_task(coroutine)
    await asyncio.wait([task], timeout=0)
    while not task.done():  # noqa: ASYNC110
        await asyncio.sleep(0)


async def helper(client, name):
    return {"grant": await client.acquire(name, ttl=600)}


ROUTES = {
    "gather": asyncio.gather,
    "TaskGroup": in_group,
    "task": asyncio.create_task,
    "wait_for": lambda call: asyncio.wait_for(asyncio.create_task(call), PATIENCE),
    "wait": lambda call: asyncio.wait([asyncio.create_task(call)]),
    "shield": asyncio.shield,
    "nested": lambda call: asyncio.shield(asyncio.gather(in_group(asyncio.wait_for(call, PATIENCE)))),
    "as_completed": lambda call: next(asyncio.as_completed([call])),
    "polled": polled,
}


@pytest.mark.parametrize("route", [*ROUTES, "helper", "to_thread"])
def test_lock_outlasts_a_receiver_that_fails(server, client, other, name, route):
    async def receiver():
        if route == "helper":
            await asyncio.gather(helper(other, name))
        elif route == "to_thread":
            await asyncio.to_thread(client.acquire, name, ttl=600)
        else:
            await ROUTES[route](other.acquire(name, ttl=600))
        raise KeyError

    async def main():
        with contextlib.suppress(KeyError):
            await asyncio.create_task(receiver())
        await checks()
        assert server.tokens(name)

    asyncio.run(main())


@pytest.mark.parametrize("route", ["gather", "TaskGroup"])
def test_lock_outlasts_a_sibling_that_fails(server, other, name, route):
    async def fail():
        await until(lambda: any(session.tether.grant for session in other._core.sessions.copy()))
        raise KeyError

    async def main():
        with contextlib.suppress(KeyError, ExceptionGroup):
            await ROUTES[route](other.acquire(name, ttl=600), fail())
        await checks()
        assert server.tokens(name)

    asyncio.run(main())


@pytest.mark.parametrize("route", ["shield", "wait", "gather", "to_thread", "pool", "threadsafe"])
def test_lock_outlasts_a_wait_that_was_given_up(server, client, other, name, route, caplog):
    async def give_up():
        loop = asyncio.get_running_loop()
        if route == "gather":
            await asyncio.gather(other.acquire(name, ttl=600), other.acquire(name, timeout=0))
        elif route == "to_thread":
            await asyncio.wait_for(asyncio.to_thread(client.acquire, name, ttl=600), 0.5)
        elif route == "pool":
            pool.submit(client.acquire, name, ttl=600).result(0.5)
        elif route == "threadsafe":
            call = other.acquire(name, ttl=600)
            await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(call, loop).result(0.5))
        else:
            await asyncio.wait_for(ROUTES[route](other.acquire(name, ttl=600)), 0.5)

    async def main():
        with client.lock(name):
            with contextlib.suppress(TimeoutError, latchkey.NotAcquired):
                await give_up()
            await until(lambda: server.queue(name)["waiters"])
            await checks()
        await until(lambda: f"lock {name!r}" in caplog.text)  # the grant was collected
        await checks()
        assert server.tokens(name)

    with ThreadPoolExecutor(1) as pool:
        asyncio.run(main())


def test_healthy_holders_keep_their_locks(server, client, other, name):
    kept, names = [], []

    def new():
        names.append(f"{name}-{len(names)}")
        return names[-1]

    async def initialize():
        await asyncio.gather(other.acquire(new()))

    async def fail():
        kept.append(await asyncio.gather(other.acquire(new())))
        await asyncio.shield(initialize())  # it holds its lock for the whole program
        raise KeyError

    async def create_and_fail():
        kept.append(asyncio.create_task(other.acquire(new())))
        raise KeyError

    async def fail_after(task):
        await asyncio.wait([task])
        raise KeyError

    async def main():
        await asyncio.gather(fail(), return_exceptions=True)
        await asyncio.gather(create_and_fail(), return_exceptions=True)
        await kept.pop()
        task = asyncio.create_task(other.acquire(new()))
        with contextlib.suppress(KeyError):
            await asyncio.gather(task, fail_after(task))
        assert task.result().token
        task = asyncio.create_task(other.acquire(new()))
        await asyncio.gather(fail_after(task), return_exceptions=True)
        await task
        del task
        asyncio.create_task(other.acquire(new()))
        pool.submit(client.acquire, new())  # for the pool's later jobs
        pool.submit(client.acquire, new()).result()
        loop = asyncio.get_running_loop()
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(other.acquire(new()), loop))
        await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(other.acquire(new()), loop).result())
        await until(lambda: all(map(server.tokens, names)))
        await checks()
        assert [one for one in names if not server.tokens(one)] == []

    with ThreadPoolExecutor(1) as pool:
        asyncio.run(main())


def test_lock_outlasts_a_cancelled_handler(server, client, name):
    async def handler(tokens):
        tokens.put_nowait((await asyncio.to_thread(client.acquire, name, ttl=600)).token)
        await asyncio.Event().wait()

    async def main():
        tokens = asyncio.Queue()
        request = asyncio.create_task(handler(tokens))
        token = await tokens.get()
        request.cancel()
        await asyncio.wait([request])
        await checks()
        assert server.tokens(name) == [token]

    asyncio.run(main())


def test_cancelled_acquire_releases_a_racing_grant(server, other, name):
    async def main():
        task = asyncio.create_task(other.acquire(name, ttl=600))
        await asyncio.sleep(0)
        eventually(lambda: server.tokens(name))
        task.cancel()
        await until(lambda: not server.tokens(name))

    asyncio.run(main())


def test_lost_grant_is_not_delivered(server, other, name, fast_renewals):
    async def main():
        task = asyncio.create_task(other.acquire(name, ttl=600))
        await asyncio.sleep(0)
        (session,) = eventually(lambda: [one for one in other._core.sessions.copy() if one.tokens])
        server.force_release(name, session.tokens[name])
        assert session.ended.wait(PATIENCE)
        with pytest.raises(latchkey.LockLost):
            await task

    asyncio.run(main())
