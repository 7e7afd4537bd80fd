"""No way of leaving a block leaves a renewed lock behind, and no lock in use is taken for abandoned."""

import asyncio
import contextlib
import gc
import itertools
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import await_renewals, eventually, kinds, run_program

import latchkey
from latchkey import _session

pytestmark = [
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),  # after an interrupt
    pytest.mark.usefixtures("fast_checks"),
]


def locks(server, prefix):
    return server.http.get("/api/v1/locks", params={"prefix": prefix}).json()["locks"] or []


def interrupt():
    raise KeyboardInterrupt


def interrupt_everywhere(run, handler=interrupt):
    """Calls run(n) with a signal handler at its nth place, while it has one. Returns the exceptions."""
    caught = []
    for place in itertools.count():
        places = itertools.count()

        def trace(frame, event, _argument, places=places, place=place):
            if not frame.f_globals.get("__name__", "").startswith(("latchkey", __name__)):
                return None
            # These only read, and their loops would repeat the same places.
            if frame.f_code.co_name in (
                "_blocking",
                "<listcomp>",
                "<genexpr>",
                "_previous",
                "_patched_by",
                "original",
            ):
                return None
            frame.f_trace_opcodes = frame.f_code.co_name in ("block", "__enter__", "__exit__", "__aexit__")
            # An exception in another event can skip a coroutine's handlers, which no signal does.
            if event in ("line", "opcode") and next(places) == place:
                handler()
            return trace

        try:
            sys.settrace(trace)
            run(place)
        except KeyboardInterrupt as error:
            caught.append(error)  # its traceback keeps the frames, as an interactive session does
        else:
            if next(places) <= place:
                return caught
        finally:
            sys.settrace(None)


def test_keyboard_interrupt_at_any_place_of_a_with_statement(server, client, name):
    def block(place):
        lock = client.lock(f"{name}-{place}", ttl=600)
        with lock as grant:
            return grant

    assert len(interrupt_everywhere(block)) > 100
    eventually(lambda: not locks(server, name))


def test_keyboard_interrupt_at_any_place_of_an_async_with_statement(server, name):
    async def block(place):
        lock = client.lock(f"{name}-{place}", ttl=600)
        async with lock as grant:
            return grant

    with asyncio.Runner() as runner:
        runner.get_loop().set_exception_handler(lambda *_: None)
        client = latchkey.AsyncClient(server.address)
        caught = interrupt_everywhere(lambda place: runner.run(block(place)))
        assert len(caught) > 100
        eventually(lambda: not locks(server, name))
        runner.run(client.close())


def test_close_by_a_signal_handler_at_any_place(server, name):
    def block(place):
        clients[:] = [latchkey.Client(server.address)]
        with contextlib.suppress(latchkey.Error), clients[0].lock(f"{name}-{place}", ttl=600):
            pass
        clients[0].close()

    clients = []
    interrupt_everywhere(block, lambda: [client.close() for client in clients])
    eventually(lambda: not locks(server, name))


def in_thread(function):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join()


def test_listener_learns_of_a_skipped_exit(server, name, listener):
    with latchkey.Client(server.address, listener=listener) as client:
        lock = client.lock(name, ttl=600)
        leave = lock.__exit__  # as a with statement does
        lock.__enter__()
        del leave
        eventually(lambda: not server.tokens(name))
    assert kinds(listener) == ["acquired", "abandoned", "released"]


@pytest.mark.parametrize("end", ["pool", "task", "loop", "block object"])
def test_lock_outlasts_its_holder(server, client, name, end, caplog, fast_renewals):
    other = latchkey.AsyncClient(server.address)

    async def acquire():
        await other.acquire(name, ttl=600)
        if end == "task":
            raise KeyError

    if end == "pool":
        with ThreadPoolExecutor() as pool:
            assert pool.submit(client.acquire, name, ttl=600).result().token
    elif end == "block object":
        client.lock(name, ttl=600).__enter__()
    else:
        with contextlib.suppress(KeyError):
            asyncio.run(acquire())
    eventually(lambda: gc.collect() >= 0 and f"{name!r} was garbage-collected" in caplog.text)
    (session,) = client._core.sessions | other._core.sessions
    await_renewals(session)
    assert server.tokens(name)
    asyncio.run(other.close())


@pytest.mark.parametrize("collected", [False, True])
def test_block_whose_loop_closes_is_left_to_expire(server, name, listener, collected):
    client, loop = latchkey.AsyncClient(server.address, listener=listener), asyncio.new_event_loop()
    entered, blocked = loop.create_future(), [asyncio.Event()]

    async def work():
        async with client.lock(name, ttl=600):
            entered.set_result(None)
            await blocked[0].wait()

    loop.set_exception_handler(lambda *_: None)
    loop.create_task(work())
    loop.run_until_complete(entered)
    loop.close()
    if collected:
        blocked.clear()
        gc.collect()
    eventually(lambda: listener.lost.called)
    asyncio.run(client.close())
    assert server.tokens(name)


def test_waiter_whose_loop_closes_leaves_the_queue(server, client, name):
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    with client.lock(name):
        waiting = loop.create_task(latchkey.AsyncClient(server.address).acquire(name, ttl=600))
        loop.run_until_complete(asyncio.to_thread(server.await_waiters, name, 1))
        loop.close()
        server.await_waiters(name, 0)
    assert not waiting.done()


def test_collected_generator_keeps_its_lock_while_it_cleans_up(server, client, name):
    seen = []

    def work():
        with client.lock(name, ttl=600):
            try:
                yield
            finally:
                time.sleep(20 * _session.CHECK_INTERVAL)
                seen.extend(server.tokens(name))

    cycle = [work()]
    next(cycle[0])
    cycle.append(cycle)
    del cycle
    gc.collect()
    assert eventually(lambda: seen)
    eventually(lambda: not server.tokens(name))


def test_collected_grant_is_logged_once(server, client, name, caplog):
    client.acquire(name + "-released").release()
    with client.lock(name + "-block"):
        token = client.acquire(name, ttl=600).token
        eventually(lambda: f"{name!r} was garbage-collected" in caplog.text)
    assert server.tokens(name) == [token]
    assert caplog.text.count(name) == 1


def test_locks_in_use_stay(server, client, name):
    async def main():
        async with latchkey.AsyncClient(server.address) as other:
            await asyncio.gather(other.acquire(name + "-gathered"))
            client.acquire(name + "-dropped")
            handed_over = []
            in_thread(lambda: handed_over.append(client.acquire(name + "-handed-over")))
            inspected = client.lock(name + "-inspected")
            assert hasattr(inspected, "__exit__")
            inspected.__enter__()
            with contextlib.ExitStack() as stack, client.lock(name + "-block"):
                stack.enter_context(client.lock(name + "-stack"))
                gc.collect()
                await asyncio.sleep(20 * _session.CHECK_INTERVAL)
                assert len(locks(server, name)) == 6

    asyncio.run(main())


def test_slow_exit_is_not_taken_for_abandonment(client, name, monkeypatch):
    release = _session.Session.release
    monkeypatch.setattr(_session.Session, "release", lambda self: (time.sleep(0.1), release(self)))
    with client.lock(name) as grant:
        pass
    with pytest.raises(latchkey.LockLost, match="it was released"):
        grant.check()


def test_exit_without_close(server, client, name):
    program = """
import asyncio, latchkey, sys, threading, time
address, name = sys.argv[1:]
client = latchkey.Client(address)
grants = [
    client.acquire(name + "-threads", ttl=600),
    asyncio.run(latchkey.AsyncClient(address).acquire(name + "-asyncio", ttl=600)),
]

def suspended():
    with client.lock(name + "-generator", ttl=600):
        yield

generator = suspended()
next(generator)
working = threading.Event()

def work(name):
    with client.lock(name, ttl=600):
        working.set()
        time.sleep(600)

for suffix in "-busy", "-working":
    threading.Thread(target=work, args=(name + suffix,), daemon=True).start()
working.wait()
while sum(bool(session.id) for session in client._core.sessions.copy()) < 4:
    time.sleep(0.01)
"""
    with client.lock(name + "-busy"):
        run_program(program, server.address, name)
        # Daemon threads can use any token until the process is gone, so only the waiter leaves.
        left = {lock["lock_key"]: lock["waiters"] for lock in locks(server, name)}
        assert left == {f"{name}-{one}": 0 for one in ("busy", "working", "threads", "asyncio", "generator")}
