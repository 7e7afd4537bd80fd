"""Closing a client tells every holder to stop, and ends no lock that may still be in use."""

import asyncio
import contextlib
import queue
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, await_renewals, eventually, kinds, run_program

import latchkey

pytestmark = pytest.mark.usefixtures("fast_renewals")


@contextlib.contextmanager
def working(client, name, **options):
    """Runs a block that ignores the signal to stop until the context ends. Yields its grant and future."""
    grants, finish = queue.SimpleQueue(), threading.Event()

    def work():
        with client.lock(name, **{"ttl": 600} | options) as grant:
            grants.put(grant)
            finish.wait(PATIENCE)

    with ThreadPoolExecutor() as pool:
        try:
            block = pool.submit(work)
            yield grants.get(timeout=PATIENCE), block
        finally:
            finish.set()


def test_block_keeps_its_lock_until_it_exits(server, name, listener):
    client = latchkey.Client(server.address, listener=listener)
    with ThreadPoolExecutor() as pool:
        with working(client, name) as (grant, block):
            closed = pool.submit(client.close)
            assert grant.wait_lost(PATIENCE)
            await_renewals(grant._session)
            assert (closed.done(), server.tokens(name)) == (False, [grant.token])
        assert server.tokens(name) == []
        closed.result(PATIENCE)
    assert (block.exception().cause, kinds(listener)) == ("closed", ["acquired", "released"])
    assert "told to stop: the client was closed" in str(block.exception())


@pytest.mark.parametrize("cause", ["expired", "taken", "hold_limit"])
def test_loss_after_the_close_is_the_result(server, proxy, name, listener, cause, monkeypatch):
    monkeypatch.setattr("latchkey._renewer.DIAGNOSIS_TIMEOUT", PATIENCE)
    client = latchkey.Client(proxy.address, listener=listener)
    options = {"expired": {"ttl": 2}, "hold_limit": {"hold_at_most": 2}}.get(cause, {})
    with pytest.raises(latchkey.LockLost) as caught, client.lock(name, **options) as grant:
        client.close()
        if cause == "expired":
            proxy.flowing.clear()
        elif cause == "taken":
            server.force_release(name, grant.token)
        eventually(lambda: listener.lost.called and not server.tokens(name))
    assert caught.value.cause == listener.lost.call_args.args[2].cause == cause


def test_close_gives_up_without_an_exception(server, name, caplog):
    client = latchkey.Client(server.address)
    with working(client, name, ttl=2) as (grant, _):
        assert client.close() is False
        eventually(lambda: "has not stopped within 2 s" in caplog.text)
        assert server.tokens(name) == [grant.token]
    assert server.tokens(name) == []


@pytest.mark.parametrize("form", ["grant", "candidate"])
def test_holder_without_a_block_is_renewed_until_its_release(server, name, listener, form):
    with latchkey.Client(server.address, listener=listener) as client:
        if form == "grant":
            holder = client.acquire(name, ttl=600)
            release = holder.release
        else:
            holder = client.elect(name, ttl=600)
            holder.wait_leader(PATIENCE)
            release = holder.close
    assert holder._session.lost().cause == "closed"
    await_renewals(holder._session)
    assert (len(server.tokens(name)), kinds(listener)) == (1, ["acquired"])
    release()
    assert server.tokens(name) == []
    eventually(lambda: kinds(listener) == ["acquired", "released"])


@pytest.mark.parametrize("closer", ["main thread", "atexit"])
def test_renewals_continue_while_the_interpreter_exits(server, name, closer):
    program = """
import atexit, sys, threading, time

def work():
    grant.wait_lost()
    until = grant._session.lease.until
    while grant._session.lease.until < until + 0.1:
        time.sleep(0.01)
    grant.release()
    print("released")

address, name, closer = sys.argv[1:]
if closer == "atexit":
    atexit.register(lambda: (client.close(), work()))  # it runs after the package's own handler
import latchkey
latchkey._renewer.MAX_RENEWAL_INTERVAL = 0.02
client = latchkey.Client(address)
grant, kept = client.acquire(name, ttl=600), client.acquire(name + "-kept", ttl=600)
if closer == "main thread":
    threading.Thread(target=work).start()
    client.close()
"""
    assert run_program(program, server.address, name, closer) == ["released"]
    assert (server.tokens(name), len(server.tokens(name + "-kept"))) == ([], 1)


def test_maximum_applies_to_a_grant_of_a_closed_client(server, name):
    with latchkey.Client(server.address) as client:
        client.acquire(name, ttl=600, hold_at_most=2)
    assert server.tokens(name)
    eventually(lambda: not server.tokens(name))


@pytest.mark.parametrize("form", ["grant", "block"])
def test_close_waits_for_a_minimum_that_the_client_keeps(server, strict_node, name, form):
    client, options = latchkey.Client(strict_node), {"ttl": 2, "hold_at_least": 600}
    with ThreadPoolExecutor() as pool:
        if form == "grant":
            client.acquire(name, **options)
        else:
            pool.submit(client.lock(name, **options)(lambda: latchkey.current_grant().wait_lost()))
        (session,) = eventually(lambda: [one for one in client._core.sessions.copy() if one.tether.grant])
        until, closed = session.lease.until, pool.submit(client.close)
        eventually(lambda: session.lease.until > until + 3)
        assert not closed.done()
        server.force_release(name, session.tokens[name])
        closed.result(PATIENCE)


def test_rest_of_a_lost_set_is_renewed_until_its_release(server, client, name):
    other = name + "-other"
    with pytest.raises(latchkey.LockLost), client.lock([name, other], ttl=600) as grant:
        server.force_release(name, grant.tokens[name])
        assert grant.wait_lost(PATIENCE)
        await_renewals(grant._session)
        with pytest.raises(latchkey.Deadlock):
            client.acquire(other)
    eventually(lambda: not server.tokens(other))


def test_call_from_a_block_waits_for_no_block(server, name):
    client = latchkey.Client(server.address)
    with working(client, name), pytest.raises(latchkey.LockLost), client.lock(name + "-own", ttl=600):
        client.close()
        assert server.tokens(name) and server.tokens(name + "-own")


def test_signal_handler_that_interrupts_a_waiter(server, client, name):
    other = latchkey.Client(server.address)
    previous = signal.signal(signal.SIGUSR1, lambda *_: other.close())
    try:
        with client.lock(name), ThreadPoolExecutor() as pool:
            pool.submit(lambda: (server.await_waiters(name, 1), signal.raise_signal(signal.SIGUSR1)))
            with pytest.raises(latchkey.LockLost, match="closed"), other.lock(name, ttl=600):
                pass
            assert server.queue(name)["waiters"] == []
    finally:
        signal.signal(signal.SIGUSR1, previous)


@pytest.mark.parametrize("asynchronous", [False, True])
def test_signal_handler_of_an_event_loop(server, name, asynchronous):
    client = (latchkey.AsyncClient if asynchronous else latchkey.Client)(server.address)
    closing, seen = [], []

    @client.lock(name, ttl=600)
    async def work():
        try:
            signal.raise_signal(signal.SIGUSR1)
            await asyncio.Event().wait()
        finally:
            seen.extend(server.tokens(name))

    def close():
        if awaitable := client.close():
            closing.append(asyncio.ensure_future(awaitable))

    async def main():
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, close)
        with pytest.raises(latchkey.LockLost, match="closed"):
            await work()
        await asyncio.gather(*closing)

    asyncio.run(main())
    assert seen and not server.tokens(name)


def test_call_from_a_task_that_the_block_has_started(server, name):
    async def main():
        client = latchkey.AsyncClient(server.address)
        with pytest.raises(latchkey.LockLost, match="closed"):
            async with asyncio.timeout(PATIENCE), client.lock(name, ttl=600):
                closing = asyncio.create_task(client.close())
                try:
                    await asyncio.Event().wait()
                finally:
                    await closing
                    assert server.tokens(name)

    asyncio.run(main())
    assert server.tokens(name) == []


def test_cancelled_block_ignores_the_thread_of_another_task(server, name):
    async def work(client, entered):
        async with client.lock(name, ttl=600):
            entered.set()
            await asyncio.Event().wait()

    async def main():
        client, entered, finish = latchkey.AsyncClient(server.address), asyncio.Event(), threading.Event()
        unrelated = asyncio.create_task(asyncio.to_thread(finish.wait, PATIENCE))
        block = asyncio.create_task(work(client, entered))
        await entered.wait()
        await client.close()
        finish.set()
        await asyncio.gather(unrelated, block, return_exceptions=True)

    asyncio.run(main())
    assert server.tokens(name) == []


def test_failed_block_ignores_a_thread_that_has_finished_its_job(server, name):
    left = threading.Event()

    class Lingering(ThreadPoolExecutor):
        """Keeps a thread in its job's frame after the job has reported its result."""

        def submit(self, function, *args):
            ready = threading.Event()
            super().submit(ready.wait, PATIENCE)
            job = super().submit(function, *args)
            job.add_done_callback(lambda _: (done.set(), left.wait(PATIENCE)))
            ready.set()
            return job

    async def main():
        asyncio.get_running_loop().set_default_executor(Lingering(1))
        async with latchkey.AsyncClient(server.address) as client:
            with contextlib.suppress(KeyError):
                async with client.lock(name, ttl=600) as grant:
                    job = asyncio.create_task(asyncio.to_thread(int))
                    await asyncio.sleep(0)
                    done.wait(PATIENCE)
                    raise KeyError
            awaited = grant._session.revoked.wait(0)
            left.set()
            await job
        assert (awaited, server.tokens(name)) == (True, [])

    done = threading.Event()
    asyncio.run(main())


GREEN = {
    "gevent": "import gevent as green, gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import warnings; warnings.simplefilter('ignore')\n"
    "import eventlet as green; green.monkey_patch()",
}


@pytest.mark.parametrize("patch", GREEN)
@pytest.mark.parametrize("closer", ["greenlet", "signal handler in the hub"])
def test_green_threads(server, name, patch, closer):
    program = """
import latchkey, signal, sys, threading, time
address, name, closer = sys.argv[1:]
client, entered, left = latchkey.Client(address), threading.Event(), threading.Event()

def work():
    try:
        with client.lock(name, ttl=600) as grant:
            entered.set()
            grant.wait_lost()
            print("stopping")
    except latchkey.LockLost:
        left.set()

def close(*_):
    client.close()
    print("closed")

green.spawn(work)
entered.wait()
if closer == "greenlet":
    close()
else:
    signal.signal(signal.SIGALRM, close)
    signal.setitimer(signal.ITIMER_REAL, 0.1)
left.wait()
"""
    lines = run_program(GREEN[patch] + program, server.address, name, closer)
    assert sorted(lines) == ["closed", "stopping"]
    assert lines[0] == "stopping" or closer != "greenlet"
    assert server.tokens(name) == []
