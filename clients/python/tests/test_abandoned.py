"""No way of leaving a block leaves a renewed lock behind, and no lock in use is taken for abandoned."""

import asyncio
import contextlib
import gc
import itertools
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from conftest import eventually, run_program

import latchkey
from latchkey import _session

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # after an interrupt


@pytest.fixture(autouse=True)
def fast_checks(monkeypatch):
    monkeypatch.setattr(_session, "CHECK_INTERVAL", 0.01)


def locks(server, prefix):
    return server.http.get("/api/v1/locks", params={"prefix": prefix}).json()["locks"] or []


def interrupt_everywhere(run):
    """Calls run(n) with a KeyboardInterrupt at its nth place, until it passes. Returns the exceptions."""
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
                raise KeyboardInterrupt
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


def in_thread(function):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join()


def test_thread_that_dies_after_acquire(server, client, name, caplog):
    in_thread(lambda: client.acquire(name, ttl=600))
    eventually(lambda: not server.tokens(name))
    eventually(lambda: f"releasing lock {name!r}" in caplog.text)


def test_listener_learns_of_a_pool_that_has_shut_down(server, name):
    listener = mock.create_autospec(latchkey.Listener, instance=True)
    with latchkey.Client(server.address, listener=listener) as client:
        with ThreadPoolExecutor() as pool:
            assert pool.submit(client.acquire, name, ttl=600).result().token
        eventually(lambda: listener.released.called)
    assert [call[0] for call in listener.method_calls] == ["acquired", "abandoned", "released"]


def test_collected_grant_is_logged_once(server, client, name, caplog):
    client.acquire(name + "-released").release()
    with client.lock(name + "-block"):
        token = client.acquire(name, ttl=600).token
        eventually(lambda: f"{name!r} was garbage-collected" in caplog.text)
    assert server.tokens(name) == [token]
    assert caplog.text.count(name) == 1


def test_asyncio_still_reports_the_exception_of_a_failed_holder(server, name, caplog):
    async def fail(client):
        await client.acquire(name, ttl=600)
        raise KeyError

    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            await asyncio.wait([asyncio.create_task(fail(client))])
            await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and not server.tokens(name))

    asyncio.run(main())
    gc.collect()
    assert "Task exception was never retrieved" in caplog.text


def test_task_that_fails_and_loop_that_closes(server, name):
    client = latchkey.AsyncClient(server.address)

    async def fail():
        await client.acquire(name, ttl=600)
        raise KeyError

    async def main():
        await asyncio.gather(fail(), return_exceptions=True)
        await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and not server.tokens(name))
        await client.acquire(name, ttl=600)

    asyncio.run(main())
    eventually(lambda: not server.tokens(name))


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

working = threading.Event()

def work(name):
    with client.lock(name, ttl=600):
        working.set()
        time.sleep(600)

for suffix in "-busy", "-working":
    threading.Thread(target=work, args=(name + suffix,), daemon=True).start()
working.wait()
while sum(bool(session.id) for session in client._core.sessions.copy()) < 3:
    time.sleep(0.01)
"""
    with client.lock(name + "-busy"):
        run_program(program, server.address, name)
        # The daemon thread can run until the process is gone, so its lock must not be released before.
        left = {lock["lock_key"]: lock["waiters"] for lock in locks(server, name)}
        assert left == {name + "-busy": 0, name + "-working": 0}
