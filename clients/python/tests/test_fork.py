"""A child process has none of its parent's locks."""

import pytest
from conftest import run_program

PRELUDE = """
import asyncio, latchkey, os, signal, sys, threading
address, name = sys.argv[1:]

def report(what, call):
    try:
        print(what, call(), flush=True)
    except Exception as error:
        print(what, type(error).__name__, "fork()" in str(error), flush=True)

def fork():
    if os.fork() == 0:
        signal.alarm(10)
        return True
    os.wait()
"""

THREADS = """
try:
    with latchkey.Client(address) as client, client.lock(name, ttl=600) as grant:
        if fork():
            report("held", lambda: (grant.held, grant.remaining, grant.wait_lost(0)))
            report("check", grant.check)
            report("release", grant.release)
        else:
            report("parent", grant.check)
            os._exit(0)
except latchkey.LockLost:
    print("left", flush=True)
"""

ASYNCIO = """
async def main():
    try:
        async with latchkey.AsyncClient(address) as client, client.lock(name, ttl=600) as grant:
            if fork():
                report("held", lambda: (grant.held, grant.remaining, not asyncio.run(grant.wait_lost())))
                report("check", grant.check)
                report("release", lambda: asyncio.run(grant.release()))
            else:
                report("parent", grant.check)
                os._exit(0)
    except latchkey.LockLost:
        print("left", flush=True)
    os._exit(0)

asyncio.run(main())
"""


def run(program, server, name):
    return run_program(PRELUDE + program, server.address, name)


@pytest.mark.parametrize("program", [THREADS, ASYNCIO], ids=["threads", "asyncio"])
def test_child_neither_holds_nor_releases(server, name, program):
    assert run(program, server, name) == [
        "held (False, 0.0, True)",
        "check LockLost True",
        "release None",
        "left",
        "parent None",
    ]
    assert len(server.tokens(name)) == 1


def test_used_client_starts_afresh_in_the_child(server, name):
    program = """
client = latchkey.Client(address.replace("127.0.0.1", "localhost"))
grant = client.acquire(name, ttl=600)
if fork():
    report("parent's", lambda: client.acquire(name, timeout=0))
    with client.lock(name + "-child", ttl=600) as own:
        report("own", lambda: own.held)
    sys.exit()
report("parent", lambda: (client.holders(name)[0].token == grant.token, client.holders(name + "-child")))
"""
    assert run(program, server, name) == ["parent's NotAcquired False", "own True", "parent (True, [])"]


def test_used_async_client_starts_afresh_in_the_child(server, name):
    program = """
client = latchkey.AsyncClient(address)
grant = asyncio.run(client.acquire(name, ttl=600))
if fork():
    own = asyncio.run(client.acquire(name + "-child", ttl=600))
    report("own", lambda: own.held)
    asyncio.run(own.release())
    report("close", lambda: asyncio.run(client.close()))
os._exit(0)
"""
    assert run(program, server, name) == ["own True", "close True"]
    assert (len(server.tokens(name)), server.tokens(name + "-child")) == (1, [])


def test_child_keeps_no_connection_of_its_parent(server, name):
    program = """
client = latchkey.Client(address)
grant = client.acquire(name, ttl=600)
sockets = list(client._core.engine.descriptors._sockets)
fork()
report("open", lambda: any(one.fileno() >= 0 for one in sockets))
"""
    assert run(program, server, name) == ["open False", "open True"]
