"""Elections in the background."""

import asyncio
import queue
import threading

import pytest
from conftest import PATIENCE, eventually, run_program

import latchkey
from latchkey import _lifetime


def test_step_down_and_close(server, client, name):
    changes = []
    first = client.elect(
        name, "a", ttl=600, on_change=lambda token: changes.append((token, *server.tokens(name)))
    )
    token = first.wait_leader(PATIENCE)
    eventually(lambda: changes)
    with client.elect(name, "b", ttl=600) as second:
        queued = server.await_waiters(name, 1)[0]["fencing_token"]
        second.step_down()
        assert (second.wait_leader(0.01), second.is_leader, first.is_leader) == (None, False, True)
        first.step_down()
        assert changes == [(token, token), (None, token)]
        assert (first.token, second.wait_leader(PATIENCE)) == (None, queued)
        assert client.leader(name) == latchkey.Leader("b", queued)
    eventually(lambda: len(changes) == 3)
    token = first.token
    client.close()
    assert (changes[2:], server.tokens(name), first.error) == ([(token, token), (None, token)], [], None)
    first.close()
    with pytest.raises(latchkey.Error, match="closed"):
        first.wait_leader()


def test_closed_waiting_candidate_leaves_the_queue(server, client, name):
    with client.lock(name):
        client.elect(name, ttl=600).close()
        with client.elect(name, ttl=600):
            server.await_waiters(name, 1)
        assert server.queue(name)["waiters"] == []


def test_callback_blocks_and_fails(server, client, name, fast_renewals, caplog):
    changes, resume = queue.SimpleQueue(), threading.Event()
    candidate = client.elect(
        name, ttl=600, on_change=lambda token: (changes.put(token), resume.wait(), 1 / 0)
    )
    first = changes.get(timeout=PATIENCE)
    server.force_release(name, first)
    eventually(lambda: not candidate.is_leader)
    resume.set()
    assert changes.get(timeout=PATIENCE) is None
    assert changes.get(timeout=PATIENCE) > first
    assert "ZeroDivisionError" in caplog.text


def test_paused_process_does_not_lead(client, name, monkeypatch):
    candidate, clock, paused = client.elect(name, ttl=600), _lifetime.clock, threading.get_ident()
    assert candidate.wait_leader(PATIENCE)
    monkeypatch.setattr(_lifetime, "clock", lambda: clock() + 600 * (threading.get_ident() == paused))
    assert (candidate.is_leader, candidate.token) == (False, None)


def test_permanent_error(guarded, name, caplog):
    with latchkey.Client(guarded.address, user="root", password="wrong") as client:
        candidate = client.elect(name)
        with pytest.raises(latchkey.PermissionDenied):
            candidate.wait_leader(PATIENCE)
        assert isinstance(candidate.error, latchkey.PermissionDenied)
        eventually(lambda: "no longer campaigning" in caplog.text)


def test_invalid_callback(client, name):
    for on_change in 1, asyncio.sleep:
        with pytest.raises(TypeError):
            client.elect(name, on_change=on_change)


def test_fork_and_exit(server, name):
    program = """
import latchkey, os, sys, threading
client, told = latchkey.Client(sys.argv[1]), threading.Event()
on_change = lambda token: told.set() if token else print("stopped", flush=True)
candidate = client.elect(sys.argv[2], ttl=600, on_change=on_change)
told.wait()
client.elect(sys.argv[2], ttl=600)
if os.fork() == 0:
    print(candidate.is_leader)
    candidate.step_down()
    candidate.close()
    sys.exit()
os.wait()
print(client.leader(sys.argv[2]).token == candidate.token)
"""
    assert run_program(program, server.address, name) == ["False", "True", "stopped"]
    assert server.tokens(name) == []


def test_asyncio(server, name):
    async def main():
        changes = asyncio.Queue()

        async def on_change(token):
            await changes.put(token)
            raise KeyError if token else asyncio.CancelledError

        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as client:
            async with client.elect(name, ttl=600, on_change=on_change) as candidate:
                first = await candidate.wait_leader()
                assert await changes.get() == first
                await candidate.step_down()
                assert changes.get_nowait() is None
                assert await changes.get() == candidate.token > first
                waiter = client.elect(name, ttl=600)
                assert await waiter.wait_leader(0.01) is None
            assert changes.get_nowait() is None
            assert await waiter.wait_leader()
            await waiter.close()
        assert (server.tokens(name), asyncio.all_tasks()) == ([], {asyncio.current_task()})

    asyncio.run(main())


@pytest.mark.parametrize("cancels", [True, False])
@pytest.mark.parametrize("on_change", [None, lambda _: None], ids=["bare", "callback"])
def test_candidate_expires_after_its_event_loop(server, name, listener, cancels, on_change):
    async def main():
        candidate = latchkey.AsyncClient(server.address, listener=listener).elect(
            name, ttl=600, on_change=on_change
        )
        await candidate.wait_leader()
        return candidate

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    candidate = (asyncio.run if cancels else loop.run_until_complete)(main())
    loop.close()
    eventually(lambda: listener.lost.called)
    assert not candidate.is_leader
    assert server.tokens(name)
