"""A block keeps its lock until the jobs that it has given to pools have ended."""

import asyncio
import contextlib
import multiprocessing
import os
import socket
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import pytest
from conftest import PATIENCE, await_renewals, eventually, kinds, run_program

import latchkey

pytestmark = pytest.mark.usefixtures("fast_renewals", "fast_checks")

ROUTES = {
    "to_thread": lambda _pool, job: asyncio.to_thread(job),
    "default executor": lambda _pool, job: asyncio.get_running_loop().run_in_executor(None, job),
    "own executor": lambda pool, job: asyncio.get_running_loop().run_in_executor(pool, job),
    "wrap_future": lambda pool, job: asyncio.wrap_future(pool.submit(job)),
}


class Job:
    """Runs until `finish` is set."""

    def __init__(self):
        self.started, self.finish = threading.Event(), threading.Event()

    def __call__(self):
        self.started.set()
        self.finish.wait(PATIENCE)


@pytest.fixture
def job():
    job = Job()
    yield job
    job.finish.set()


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request):
    with asyncio.Runner(loop_factory=pytest.importorskip(request.param).new_event_loop) as runner:
        yield runner.run


def assert_kept_until(finish, server, grant):
    await_renewals(grant._session)
    assert (grant.held, server.tokens(grant.name)) == (False, [grant.token])
    finish()
    eventually(lambda: not server.tokens(grant.name))


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("interruption", ["close", "cancel", "timeout"])
def test_interrupted_block(server, name, listener, run, job, route, interruption):
    async def work(client, timeout, entered):
        async with client.lock(name, ttl=600) as grant, timeout:
            entered.set_result(grant)
            await ROUTES[route](pool, job)

    async def main():
        client, timeout = latchkey.AsyncClient(server.address, listener=listener), asyncio.timeout(None)
        entered = asyncio.Future()
        block = asyncio.create_task(work(client, timeout, entered))
        grant = await entered
        job.started.wait(PATIENCE)
        if interruption == "close":
            closing = asyncio.create_task(client.close())
        elif interruption == "cancel":
            block.cancel()
        else:
            timeout.reschedule(0)
        await asyncio.gather(block, return_exceptions=True)
        assert_kept_until(job.finish.set, server, grant)
        assert await (closing if interruption == "close" else client.close())

    with ThreadPoolExecutor() as pool:
        run(main())
    assert kinds(listener) == ["acquired", "released"]


GATHER = """
import asyncio, latchkey, sys, threading
from concurrent.futures import ThreadPoolExecutor
address, name = sys.argv[1:]
observer, failed, held = latchkey.Client(address), threading.Event(), []

def step(i):
    if i == 0:
        raise KeyError
    failed.wait()
    held.append(len(observer.holders(name)))

async def main():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2))
    async with latchkey.AsyncClient(address) as client:
        try:
            async with client.lock(name, ttl=600):
                tasks = [asyncio.create_task(asyncio.to_thread(step, i)) for i in range(25)]
                await asyncio.gather(*tasks)
        except KeyError:
            failed.set()
        await asyncio.wait(tasks)

asyncio.run(main())
print(len(held), sum(held), len(observer.holders(name)))
"""


@pytest.mark.parametrize(
    ("module", "setup"),
    [
        ("asyncio", ""),
        ("sentry_sdk", "import sentry_sdk; sentry_sdk.init(dsn='', auto_enabling_integrations=False)"),
    ],
    ids=["plain", "sentry"],
)
def test_queued_jobs_of_a_failed_gather_run_under_the_lock(server, name, module, setup):
    pytest.importorskip(module)
    assert run_program(setup + GATHER, server.address, name) == ["24 24 0"]


def test_process_pool(server, client, name, tmp_path):
    gate = tmp_path / "gate"
    os.mkfifo(gate)

    @client.lock(name, ttl=600)
    async def work():
        grants.append(latchkey.current_grant())
        asyncio.get_running_loop().run_in_executor(pool, gate.read_text)
        raise KeyError

    grants = []
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        with pytest.raises(KeyError):
            asyncio.run(work())
        assert_kept_until(lambda: gate.write_text(""), server, grants[0])  # although the loop has closed


@pytest.mark.parametrize("kind", ["async with", "with"])
def test_block_that_succeeds(server, client, name, run, job, kind):
    async def give_up():
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(job), 0.05)

    async def main():
        if kind == "with":
            with client.lock(name, ttl=600) as grant:
                await give_up()
        else:
            async with latchkey.AsyncClient(server.address).lock(name, ttl=600) as grant:
                await give_up()
        await asyncio.sleep(0.05)  # the client must not cancel this task
        if job.started.is_set():
            assert_kept_until(job.finish.set, server, grant)

    run(main())


def test_block_that_leaves_a_job_reports_a_force_release(server, name, job, no_renewals):
    async def main():
        with pytest.raises(latchkey.LockLost, match="force-released"):
            async with latchkey.AsyncClient(server.address).lock(name, ttl=600) as grant:
                asyncio.get_running_loop().run_in_executor(None, job)
                server.force_release(name, grant.token)
        job.finish.set()

    asyncio.run(main())


@pytest.mark.parametrize("fails", [False, True])
def test_later_jobs_of_a_task_that_the_block_has_left_behind(server, name, run, fails):
    async def straggler(client, left):
        await left.wait()
        assert await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 1, flags=socket.AI_NUMERICHOST)
        with pytest.raises(latchkey.LockLost, match=name) if fails else contextlib.nullcontext():
            await asyncio.to_thread(int)
        async with client.lock(name):
            await asyncio.to_thread(int)

    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            left = asyncio.Event()
            with contextlib.suppress(KeyError):
                async with client.lock(name):
                    task = asyncio.create_task(straggler(client, left))
                    if fails:
                        raise KeyError
            left.set()
            await asyncio.gather(task, asyncio.to_thread(int))  # the block's own task is free

    run(main())


@pytest.mark.parametrize("route", ["to_thread", "own executor"])
def test_job_that_waits_for_the_blocks_lock_gets_it(server, client, name, run, route):
    def rival():
        with client.lock(name) as grant:
            return grant.token

    async def main():
        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as other:
            async with other.lock(name, ttl=600) as grant:
                waiting = asyncio.ensure_future(ROUTES[route](pool, rival))
                await asyncio.sleep(0)
            assert await waiting > grant.token

    with ThreadPoolExecutor() as pool:
        run(main())


def test_cancelled_job_that_has_not_started_keeps_no_lock(server, name, job):
    async def main():
        loop = asyncio.get_running_loop()
        unrelated = loop.run_in_executor(pool, job)
        async with latchkey.AsyncClient(server.address) as client:
            with pytest.raises(TimeoutError):
                async with client.lock(name, ttl=600), asyncio.timeout(0):
                    await loop.run_in_executor(pool, pytest.fail)
            assert server.tokens(name) == []
        job.finish.set()
        await unrelated

    with ThreadPoolExecutor(1) as pool:
        asyncio.run(main())


def test_jobs_of_a_generators_consumer_are_not_the_generators(server, client, name, job):
    @client.lock(name, ttl=600)
    async def items():
        yield
        raise KeyError

    async def consume(failed):
        await failed.wait()
        await asyncio.to_thread(int)

    async def main():
        failed = asyncio.Event()
        with pytest.raises(KeyError):
            async for _ in items():
                asyncio.get_running_loop().run_in_executor(None, job)
                task = asyncio.create_task(consume(failed))
        assert server.tokens(name) == []
        job.finish.set()
        failed.set()
        await task

    asyncio.run(main())


def test_leader_that_fails_before_its_job_does_not_campaign_again(server, name, job):
    async def work(_grant):
        asyncio.get_running_loop().run_in_executor(None, job)
        raise KeyError

    async def main():
        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as client:
            with pytest.raises(KeyError):
                await client.lead(name, work, ttl=600)
            assert server.tokens(name)
            job.finish.set()
        await asyncio.to_thread(eventually, lambda: not server.tokens(name))

    asyncio.run(main())


class Sealed(asyncio.SelectorEventLoop):
    def __setattr__(self, name, value):
        if name == "run_in_executor":
            raise AttributeError(name)
        super().__setattr__(name, value)


class Opaque(asyncio.SelectorEventLoop):
    def run_in_executor(self, executor, function, *args):
        return asyncio.Future(loop=self)


@pytest.mark.parametrize("loop", [Sealed, Opaque])
def test_loop_that_hides_its_jobs_leaves_a_failed_block_to_expire(server, name, listener, loop):
    async def main():
        async with latchkey.AsyncClient(server.address, listener=listener) as client:
            with pytest.raises(KeyError):
                async with client.lock(name, ttl=600):
                    asyncio.get_running_loop().run_in_executor(None, int)
                    raise KeyError

    with asyncio.Runner(loop_factory=loop) as runner:
        runner.run(main())
    assert server.tokens(name)
    assert kinds(listener) == ["acquired", "lost"]
