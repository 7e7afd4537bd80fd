"""Renewal depends on nothing that the application can block, fill or shut down."""

import os
import queue
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from conftest import PATIENCE, run_program

import latchkey

PRELUDE = """
import asyncio, latchkey, logging, os, resource, socket, sys, threading, time
from latchkey import _connections, _renewer, _waiting
address, name = sys.argv[1].replace("127.0.0.1", "localhost"), sys.argv[2]
_renewer.MAX_RENEWAL_INTERVAL = 0.05
_connections.IDLE_TIMEOUT = 0  # each renewal has to connect

def is_renewed(grant):
    for _ in range(3):
        lifetime, deadline = grant._session.lifetime, time.monotonic() + 20
        until = lifetime.until
        while lifetime.until == until:
            if time.monotonic() > deadline:
                return False
            time.sleep(0.01)
    return True

def limit_descriptors(count):
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
"""

HOSTS = {
    "main thread has returned": """
def work():
    threading.main_thread().join()
    with latchkey.Client(address) as client, client.lock(name, ttl=600) as grant:
        print(is_renewed(grant))

threading.Thread(target=work).start()
""",
    "event loop is blocked and its executor is shut down": """
async def main():
    await asyncio.get_running_loop().shutdown_default_executor()
    async with latchkey.AsyncClient(address) as client, client.lock(name, ttl=600) as grant:
        print(is_renewed(grant))

asyncio.run(main())
""",
    "eventlet is blocked": """
import warnings
with warnings.catch_warnings(action="ignore"):
    import eventlet
eventlet.monkey_patch()
time = eventlet.patcher.original("time")
with latchkey.Client(address) as client, client.lock(name, ttl=600) as grant:
    print(is_renewed(grant))
""",
    "log handler is blocked": """
logging.basicConfig(level=logging.DEBUG, filename=os.devnull)
client = latchkey.Client(address)
with client.lock(name, ttl=600) as grant, logging.root.handlers[0].lock:
    client.acquire(name + "-dropped")  # causes a warning
    while not client._core.engine._logging.locked():
        time.sleep(0.01)
    print(is_renewed(grant))
""",
    "name resolution hangs": """
import _socket
with latchkey.Client(address) as client, client.lock(name, ttl=600) as grant:
    _socket.getaddrinfo = lambda *_: time.sleep(600)
    print(is_renewed(grant))
""",
    "descriptors are exhausted": """
limit_descriptors(64)
with latchkey.Client(address) as client, client.lock(name, ttl=600) as grant:
    for _ in range(3):
        try:
            while True:
                os.open(os.devnull, os.O_RDONLY)
        except OSError:
            time.sleep(0.02)
    print(is_renewed(grant))
""",
}


@pytest.mark.parametrize("host", HOSTS)
def test_lock_is_renewed_and_released(server, name, host):
    assert run_program(PRELUDE + HOSTS[host], server.address, name) == ["True"]
    assert server.tokens(name) == []


def test_finalizer_cannot_make_the_background_thread_wait_for_itself(client, name):
    errors = queue.SimpleQueue()

    def finalizer():
        try:
            client.holders(name)
        except latchkey.Error as error:
            errors.put(error)

    client._core.engine.submit(finalizer)
    assert "finalizer" in str(errors.get(timeout=PATIENCE))


@pytest.mark.parametrize("limit", [256, 160])
def test_waiters_leave_descriptors_to_the_application(server, name, limit):
    program = """
import collections, json, urllib.request
limit_descriptors(int(sys.argv[3]))
_renewer.MAX_RENEWAL_INTERVAL, _connections.IDLE_TIMEOUT = 4, 10
_waiting.REFRESH_INTERVAL = _waiting.VISIT_INTERVAL = 1
attempts, start = collections.Counter(), _waiting.Waiting._start
_waiting.Waiting._start = lambda self, use: (attempts.update([self]), start(self, use))[1]

def queue():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/api/v1/locks/{name}") as response:
        return [waiter["fencing_token"] for waiter in json.load(response)["waiters"]]

async def wait(client):
    async with client.lock(name, ttl=600, shared=True) as grant:
        return grant.token

async def main():
    async with latchkey.AsyncClient(address, request_timeout=60) as client:
        async with client.lock(name, ttl=600):
            waiting = asyncio.gather(*(wait(client) for _ in range(140)))
            while len(before := queue()) < 140:
                await asyncio.sleep(0.02)
            while sum(count > 1 for count in list(attempts.values())) < 140:
                await asyncio.sleep(0.02)
                for descriptor in [os.open(os.devnull, os.O_RDONLY) for _ in range(4)]:
                    os.close(descriptor)
            await (await client.acquire(name + "-other")).release()
        print(before == sorted(await waiting))

asyncio.run(main())
"""
    assert run_program(PRELUDE + program, server.address, name, str(limit)) == ["True"]


@pytest.mark.parametrize("flags", [[], ["--preload"]], ids=["load in worker", "preload"])
def test_django_under_gunicorn_with_gevent(server, client, name, flags):
    environment = os.environ | {"ENDPOINT": server.address.replace("127.0.0.1", "localhost"), "LOCK": name}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "-k", "gevent", "-b", f"fd://{listener.fileno()}"]
        command += ["--no-control-socket", "--pythonpath", Path(__file__).parent, *flags, "django_site"]
        gunicorn = subprocess.Popen(command, env=environment, pass_fds=[listener.fileno()])
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    try:
        with (
            httpx.Client(base_url=url, trust_env=False, timeout=PATIENCE) as site,
            ThreadPoolExecutor() as pool,
        ):
            assert [site.get(path).text for path in ("/locked", "/query", "/second-client")] == ["1"] * 3
            assert site.get("/blocking").text == "renewed"
            # Waiters let other greenlets run, and are not taken for one thread that waits for itself.
            with client.lock(name):
                waiting = [pool.submit(site.get, "/locked") for _ in range(3)]
                server.await_waiters(name, 3)
                assert site.get("/query").text == "1"
                assert site.get("/timeout").text == "timed out"
                server.await_waiters(name, 3)
            assert [response.result().text for response in waiting] == ["1"] * 3
            assert site.get("/keep").text == "kept"
    finally:
        gunicorn.terminate()
        gunicorn.wait(PATIENCE)
    assert server.tokens(name)  # the exit releases nothing
