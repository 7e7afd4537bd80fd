"""The client's threads: their number, the process's limit, green threads and fork."""

import pytest
from conftest import run_program

PRELUDE = """
import _thread, asyncio, gc, latchkey, os, sys, time
from latchkey import _connections, _core, _listener, _renewer
address, name = sys.argv[1].replace("127.0.0.1", "localhost"), sys.argv[2]
_core.FLUSH_TIMEOUT = _listener.FLUSH_TIMEOUT = 30

class Printer(latchkey.Listener):
    def released(self, name, held):
        time.sleep(0.01)
        print("released", flush=True)

def credentials():
    time.sleep(0.01)
    return "root", "secret"

def until(condition):
    while not condition():
        time.sleep(0.01)

client = latchkey.Client(address, credentials=credentials, listener=Printer())
"""

PATCHES = {
    "threads": "",
    "gevent": "import gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import warnings; warnings.simplefilter('ignore'); import eventlet; eventlet.monkey_patch()",
}


@pytest.mark.parametrize("patch", PATCHES)
def test_callbacks_run_in_a_child_and_at_exit(guarded, name, patch):
    program = """
grant = client.acquire(name, ttl=600)
if (child := os.fork()) == 0:
    with client, client.lock(name + "-child", hold_at_least=0.05):
        pass
    os._exit(0)
os.waitpid(child, 0)
grant.release()
"""
    assert run_program(PATCHES[patch] + PRELUDE + program, guarded.address, name) == ["released"] * 2


def test_thread_limit(guarded, name):
    program = """
_renewer.MAX_RENEWAL_INTERVAL, _connections.MAX_IDLE = 0.02, 0
IMPOSSIBLE = 1 << 60  # unlike RLIMIT_NPROC, this stack size also stops root from starting threads
_thread.stack_size(IMPOSSIBLE)
try:
    client.holders(name)
except latchkey.Error as error:
    print("background thread" in str(error))
_thread.stack_size(0)
client.holders(name)

_thread.stack_size(IMPOSSIBLE)
client._core.transport._token = None
with client.lock(name, ttl=600) as grant:
    lifetime = grant._session.lifetime
    first = lifetime.until
    until(lambda: lifetime.until > first)
print("left", flush=True)
_thread.stack_size(0)
client.close()
"""
    assert run_program(PRELUDE + program, guarded.address, name) == ["True", "left", "released"]


@pytest.mark.parametrize("end", ["client.close()", "del client"])
def test_callback_threads_end(guarded, name, end):
    program = f"""
_connections.MAX_IDLE = 0
client.acquire(name, ttl=4).release()
{end}
until(lambda: (gc.collect(), _thread._count())[1] == 1)
"""
    assert run_program(PRELUDE + program, guarded.address, name) == ["released"]


def test_waiter_costs_no_thread(server, name):
    program = """
async def main():
    async with latchkey.AsyncClient(sys.argv[1], request_timeout=60) as client:
        async with client.lock(name, ttl=600):
            waiters = asyncio.gather(*(client.acquire(name, ttl=600, shared=True) for _ in range(100)))
            while len(client._core.transport.on_failover) < 100:
                await asyncio.sleep(0.01)
            print(_thread._count())
        await waiters

asyncio.run(main())
"""
    assert run_program(PRELUDE + program, server.address, name) == ["1"]
