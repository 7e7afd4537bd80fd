"""A leader's work stops before its leadership ends."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey
from latchkey._responses import RENEW

pytestmark = pytest.mark.usefixtures("fast_renewals")
each_action = pytest.mark.parametrize("action", ["step_down", "close", "close the client"])


@pytest.fixture
def renewed_tokens(server, endpoint, name):
    """Returns a function that waits for further renewals, and then reads the leader's token."""

    def read():
        count = endpoint.paths.count(RENEW)
        eventually(lambda: endpoint.paths.count(RENEW) > count + 2 or not server.tokens(name))
        return server.tokens(name)

    return read


@each_action
@pytest.mark.parametrize("from_callback", [False, True])
def test_candidate_leads_until_its_callback_returns(
    server, endpoint, name, renewed_tokens, action, from_callback
):
    created, seen = threading.Event(), queue.SimpleQueue()

    def on_change(token):
        created.wait(PATIENCE)
        if from_callback:
            resign()
        seen.put(token or (candidate.token, renewed_tokens()))

    with latchkey.Client(endpoint.address) as client:
        candidate = client.elect(name, ttl=600, on_change=on_change)
        resign = getattr(candidate, action, client.close)
        created.set()
        token = seen.get(timeout=PATIENCE)
        if not from_callback:
            resign()
            assert token not in server.tokens(name)
        assert seen.get(timeout=PATIENCE) == (None, [token])
        eventually(lambda: token not in server.tokens(name))


@each_action
@pytest.mark.parametrize("from_callback", [False, True])
def test_asyncio(server, endpoint, name, renewed_tokens, action, from_callback):
    async def main():
        seen = asyncio.Queue()

        async def on_change(token):
            if from_callback:
                await asyncio.create_task(resign())
            await seen.put(token or (candidate.token, await asyncio.to_thread(renewed_tokens)))

        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(endpoint.address) as client:
            candidate = client.elect(name, ttl=600, on_change=on_change)
            resign = getattr(candidate, action, client.close)
            token = await seen.get()
            if not from_callback:
                await resign()
                assert token not in server.tokens(name)
            assert await seen.get() == (None, [token])
            await asyncio.to_thread(eventually, lambda: token not in server.tokens(name))

    asyncio.run(main())


@pytest.mark.parametrize("from_function", [False, True])
def test_closed_client_leads_until_the_function_returns(
    server, endpoint, name, renewed_tokens, from_function
):
    seen = queue.SimpleQueue()

    def work(grant):
        if from_function:
            client.close()
        seen.put(grant.token)
        grant.wait_lost()
        seen.put(renewed_tokens())

    with ThreadPoolExecutor() as pool, latchkey.Client(endpoint.address) as client:
        pool.submit(client.lead, name, work, ttl=600)
        token = seen.get(timeout=PATIENCE)
    assert (seen.get_nowait(), server.tokens(name)) == ([token], [])


@each_action
def test_slow_callback_outlasts_the_call(server, name, caplog, action):
    started, resume = threading.Event(), threading.Event()
    with latchkey.Client(server.address) as client:
        candidate = client.elect(name, ttl=2, on_change=lambda _: (started.set(), resume.wait(PATIENCE)))
        assert started.wait(PATIENCE)
        token = candidate.token
        assert getattr(candidate, action, client.close)() is False
        eventually(lambda: f"still renewing the leadership of {name!r}" in caplog.text)
        assert server.tokens(name) == [token]
        resume.set()
        eventually(lambda: token not in server.tokens(name))


def test_cancelled_start_callback_does_not_resign(server, name):
    async def main():
        started = asyncio.Event()

        async def on_change(token):
            if token:
                started.set()
                await asyncio.Event().wait()  # it might be waiting for a thread

        candidate = latchkey.AsyncClient(server.address).elect(name, ttl=600, on_change=on_change)
        await started.wait()
        return candidate

    asyncio.run(asyncio.run(main()).close())
    assert server.tokens(name)


@pytest.mark.parametrize("already_stopping", [False, True])
def test_cancelled_callback_does_not_count_as_stopped(server, name, caplog, already_stopping):
    async def main():
        started, stopping = asyncio.Event(), asyncio.Event()
        work = asyncio.create_task(asyncio.Event().wait())  # it might be waiting for a thread

        async def on_change(token):
            started.set()
            if token is None:
                stopping.set()
                await work

        candidate = latchkey.AsyncClient(server.address).elect(name, ttl=600, on_change=on_change)
        await started.wait()
        if already_stopping:
            closing = asyncio.create_task(candidate.close())
            await stopping.wait()
            closing.cancel()
        return candidate

    asyncio.run(asyncio.run(main()).close())
    assert server.tokens(name)
    eventually(lambda: "until its lease expires" in caplog.text)


def test_second_step_down_waits_too(server, endpoint, name, renewed_tokens):
    seen = queue.SimpleQueue()

    def on_change(token):
        seen.put(token)
        if token is None:
            renewed_tokens()

    with ThreadPoolExecutor() as pool, latchkey.Client(endpoint.address) as client:
        candidate = client.elect(name, ttl=600, on_change=on_change)
        token = seen.get(timeout=PATIENCE)
        pool.submit(candidate.step_down)
        assert seen.get(timeout=PATIENCE) is None
        candidate.step_down()
        assert token not in server.tokens(name)


def test_two_callbacks_close_the_client(server, client, name):
    together, names = threading.Barrier(3, timeout=PATIENCE), [name, name + "-other"]

    def on_change(token):
        if token:
            together.wait()
        client.close()

    for one in names:
        client.elect(one, ttl=600, on_change=on_change)
    together.wait()
    eventually(lambda: not any(map(server.tokens, names)))


def test_callbacks_that_close_each_other_give_up(server, name):
    count = 2
    client, names = latchkey.Client(server.address), [f"{name}-{i}" for i in range(count)]
    together = threading.Barrier(count + 1, timeout=PATIENCE)

    def on_change(i, token):
        if token:
            together.wait()
        else:
            candidates[(i + 1) % count].close()

    candidates = [client.elect(one, ttl=2, on_change=partial(on_change, i)) for i, one in enumerate(names)]
    together.wait()
    candidates[0].close()
    eventually(lambda: not any(map(server.tokens, names)))
    client.close()


def test_callback_waits_for_another_candidate(server, client, name):
    seen = queue.SimpleQueue()
    other = client.elect(name + "-other", ttl=600)
    assert other.wait_leader(PATIENCE)
    client.elect(name, ttl=600, on_change=lambda _: (other.close(), seen.put(server.tokens(other.name))))
    assert seen.get(timeout=PATIENCE) == []


def test_exit_does_not_resign_while_work_may_run(server, name):
    program = """
import latchkey, logging, sys, threading
logging.basicConfig(stream=sys.stdout)
client, name, started = latchkey.Client(sys.argv[1]), sys.argv[2], threading.Barrier(3)

def work(_token):
    started.wait()
    threading.Event().wait()

client.elect(name + "-callback", ttl=600, on_change=work)
threading.Thread(target=lambda: work(client.elect(name, ttl=600).wait_leader()), daemon=True).start()
started.wait()
"""
    assert "has not resigned" in " ".join(run_program(program, server.address, name))
    assert server.tokens(name + "-callback")
    assert server.tokens(name)
