import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _waiting


def test_threads_exclude_each_other_with_growing_tokens(client, name):
    log = []

    def work(_):
        with client.lock(name) as grant:
            log.append(grant.token)
            time.sleep(0.002)
            log.append(grant.token)

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(work, range(30)))
    assert log == sorted(log)
    assert len(set(log)) == 30


def test_release(server, client, name):
    with client.lock(name, client_id="worker", metadata="für <b>") as grant:
        (holder,) = server.queue(name)["holders"]
        assert holder["fencing_token"] == grant.token
        assert (holder["client_id"], holder["metadata"]) == ("worker", "für <b>")
        assert 0 < grant.remaining <= 9.5
        assert not grant.wait_lost(0)
    assert server.queue(name)["holders"] == []
    assert not grant.held
    assert grant.wait_lost()
    with pytest.raises(latchkey.LockLost, match="released"):
        grant.check()
    grant.release()


def test_early_release_and_exceptions(server, client, name):
    with client.lock(name) as grant:
        grant.release()
    with pytest.raises(KeyError), client.lock(name, timeout=0):
        raise KeyError
    assert server.queue(name)["holders"] == []


def test_refusal_counts_many_holders(client, name):
    with contextlib.ExitStack() as stack:
        for i in range(12):
            stack.enter_context(client.lock(name, client_id=f"reader-{i}", shared=True))
        with pytest.raises(latchkey.NotAcquired, match="and 2 more") as caught:
            client.acquire(name, timeout=0, client_id="writer")
        assert (len(caught.value.holders), caught.value.holder_count) == (10, 12)
        assert len(client.holders(name)) == 12


@pytest.mark.parametrize("timeout", [0, 0.3])
def test_timeout(server, client, name, timeout):
    with client.lock(name, client_id="first"):
        with pytest.raises(latchkey.NotAcquired) as caught:
            client.acquire(name, timeout=timeout)
        assert caught.value.holders == ["first"]
        server.await_waiters(name, 0)


def test_shared(client, name):
    with (
        client.lock(name, shared=True),
        client.lock(name, shared=True, timeout=0),
        pytest.raises(latchkey.NotAcquired),
    ):
        client.acquire(name, timeout=0)


def test_semaphore(client, name):
    with client.lock(name, capacity=3, permits=2):
        with pytest.raises(latchkey.NotAcquired):
            client.acquire(name, capacity=3, permits=2, timeout=0)
        assert client.acquire(name, capacity=3, timeout=0).held


def test_several_locks(server, client, name):
    first, second = "a" + name, "z" + name  # on two shards
    with client.lock([second, first, second]) as grant:
        assert grant.tokens == {first: server.tokens(first)[0], second: server.tokens(second)[0]}
        with pytest.raises(AttributeError, match="tokens"):
            _ = grant.token
    assert server.tokens(first) == server.tokens(second) == []
    client.acquire(second)
    with pytest.raises(latchkey.NotAcquired, match=second):
        client.acquire([first, second], timeout=0.05)
    assert server.tokens(first) == []
    with pytest.raises(ValueError):
        client.acquire([])


def test_several_locks_keep_their_position_across_refreshes(server, proxy, client, name, monkeypatch):
    monkeypatch.setattr(_waiting, "REFRESH_INTERVAL", 0.1)
    names = [name + "-a", name + "-b", name + "-c"]
    with ThreadPoolExecutor() as pool, latchkey.Client(proxy.address) as other:
        with client.lock(names[1]):
            waiting = pool.submit(other.acquire, names)
            (waiter,) = server.await_waiters(names[1], 1)
            tokens = [*server.tokens(names[0]), waiter["fencing_token"]]
            eventually(lambda: len(proxy.acquires) >= 4)
        assert list(waiting.result(PATIENCE).tokens.values())[:2] == tokens


def test_loss_of_one_lock_keeps_the_other_until_the_block_ends(server, client, name, fast_renewals):
    kept, taken = name + "-a", name + "-b"
    with pytest.raises(latchkey.LockLost), client.lock([kept, taken], ttl=600) as grant:
        server.force_release(taken, grant.tokens[taken])
        assert grant.wait_lost(PATIENCE)
        assert server.tokens(kept) == [grant.tokens[kept]]
    eventually(lambda: not server.tokens(kept))


def test_holders(client, name):
    name += "//../watch"
    assert client.holders(name) == []
    for options, shared, permits in ({}, False, 0), ({"shared": True}, True, 0), ({"capacity": 2}, False, 1):
        with client.lock(name, client_id="worker", metadata="text", **options) as grant:
            assert client.holders(name) == [latchkey.Holder("worker", grant.token, shared, permits, "text")]


def test_deadlock(server, client, name):
    left, right = name + "-left", name + "-right"
    with ThreadPoolExecutor() as pool, client.lock(right, client_id="b"):
        with client.lock(left, client_id="a"):
            waiting = pool.submit(client.acquire, left, client_id="b")
            server.await_waiters(left, 1)
            with pytest.raises(latchkey.Deadlock) as caught:
                client.acquire(right, client_id="a", timeout=PATIENCE)
        assert caught.value.cycle == [("a", right), ("b", left)]
        assert waiting.result(PATIENCE).held


def test_force_release(server, client, name):
    with pytest.raises(latchkey.LockLost, match="force-released"), client.lock(name, ttl=6) as grant:
        server.force_release(name, grant.token)
        assert grant.wait_lost(PATIENCE)


def test_force_release_of_a_waiter(server, client, name):
    with ThreadPoolExecutor() as pool, client.lock(name):
        waiting = pool.submit(client.acquire, name)
        server.force_release(name, server.await_waiters(name, 1)[0]["fencing_token"])
        assert isinstance(waiting.exception(PATIENCE), latchkey.LockLost)


def test_close_stops_holders_and_fails_waiters(server, client, name):
    other = latchkey.Client(server.address)
    grant = other.acquire(name + "-own", ttl=600)
    with ThreadPoolExecutor() as pool, client.lock(name):
        waiting = pool.submit(other.acquire, name, ttl=600)
        server.await_waiters(name, 1)
        other.close()
        assert "closed" in str(waiting.exception(PATIENCE))
        assert server.queue(name)["waiters"] == []
    assert (grant.held, server.tokens(name + "-own")) == (False, [grant.token])
    grant.release()
    assert server.tokens(name + "-own") == []
    with pytest.raises(latchkey.Error, match="closed"):
        other.acquire(name)


def test_interrupted_acquire_leaves_the_queue(server, client, name):
    def interrupt():
        server.await_waiters(name, 1)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with ThreadPoolExecutor() as pool:
            client.acquire(name)
            pool.submit(interrupt)
            with pytest.raises(KeyboardInterrupt):
                client.acquire(name, ttl=600, timeout=PATIENCE)
            server.await_waiters(name, 0)
    finally:
        signal.signal(signal.SIGINT, previous)


def test_paused_process_sees_the_loss_at_once(server, client, name):
    program = """
import latchkey, os, signal, sys
grant = latchkey.Client(sys.argv[1]).acquire(sys.argv[2], ttl=3)
os.kill(os.getpid(), signal.SIGSTOP)
print(grant.held)
"""
    with subprocess.Popen(
        [sys.executable, "-c", program, server.address, name], stdout=subprocess.PIPE
    ) as child:
        assert os.WIFSTOPPED(os.waitpid(child.pid, os.WUNTRACED)[1])
        try:
            client.acquire(name, timeout=PATIENCE)
        finally:
            child.send_signal(signal.SIGCONT)
        assert child.stdout.read() == b"False\n"


@pytest.mark.parametrize(
    "options",
    [
        {"ttl": 0},
        {"ttl": float("nan")},
        {"timeout": -1},
        {"permits": 2},
        {"capacity": 0},
        {"capacity": 2, "shared": True},
    ],
)
def test_invalid_options(client, name, options):
    with pytest.raises(ValueError):
        client.acquire(name, **options)


def test_rejected_request(client):
    with pytest.raises(latchkey.RequestError, match="lock_key") as caught:
        client.acquire("")
    assert caught.value.status == 400


@pytest.mark.parametrize(
    "endpoints", [[], "", "a:1,", "a..b:1", "ftp://a:1", "a:port", "a:99999", "http://u:p@a:1"]
)
def test_invalid_endpoints(endpoints):
    with pytest.raises(ValueError):
        latchkey.Client(endpoints)


@pytest.mark.parametrize(
    "form", ["http://@{}:{}", "{}: {}", "{}:+{}", "{}:{}/a/..", "a..b:1,{}:{}", "${{NODE}}:1,{}:{}"]
)
def test_unusual_endpoints(server, name, form, caplog):
    with latchkey.Client(form.format(*server.address.split(":"))) as client:
        assert client.acquire(name).held
    assert ("skipping invalid endpoint" in caplog.text) == ("," in form)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"name": b"bytes"}, "not bytes"),
        ({"name": None}, "name must be a str"),
        ({"name": "a", "ttl": "5"}, "ttl must be a number of seconds"),
        ({"name": "a", "timeout": "5"}, "timeout must be a number of seconds"),
    ],
    ids=str,
)
def test_wrong_type_is_named(client, arguments, message):
    with pytest.raises(TypeError, match=message):
        client.acquire(**arguments)


def test_token_is_a_plain_attribute(client, name):
    with client.lock(name) as grant:
        assert vars(grant)["token"] == grant.tokens[name]
        grant.token = 1
        assert grant.token == 1
