"""An `async with` block in an async generator, which any task can resume."""

import asyncio
import contextlib
import gc
import itertools
import threading
from collections.abc import AsyncGenerator, Awaitable, Iterator

import pytest
from conftest import PATIENCE, Server, eventually

import latchkey

pytestmark = pytest.mark.usefixtures("fast_renewals")


def run(server, scenario):
    async def main():
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as client:
            await scenario(client)
        assert errors == []

    asyncio.run(main())


@contextlib.asynccontextmanager
async def in_context_manager(client, name):
    async with client.lock(name) as grant:
        yield grant


@contextlib.asynccontextmanager
async def in_exit_stack(client, name):
    async with contextlib.AsyncExitStack() as stack:
        yield await stack.enter_async_context(client.lock(name))


forms = pytest.mark.parametrize("lock", [latchkey.AsyncClient.lock, in_context_manager, in_exit_stack])


def fetch(items):
    """Fetches an item in a task of its own."""
    return asyncio.ensure_future(anext(items))


@forms
@pytest.mark.parametrize("close", [False, True], ids=["fetch", "close"])
def test_loss_at_a_yield(server, name, lock, close):
    async def scenario(client):
        log, cleaned = [], asyncio.Event()

        async def work():
            try:
                async with lock(client, name) as grant:
                    try:
                        yield grant
                        yield log.append("ran on")
                    finally:
                        await asyncio.to_thread(log.append, "inner cleanup")
                        cleaned.set()
            finally:
                log.append("outer cleanup")

        items = work()
        grant = await fetch(items)
        server.force_release(name, grant.token)
        await grant.wait_lost()
        await cleaned.wait()
        if close:
            await items.aclose()
        else:
            with pytest.raises(latchkey.LockLost, match="force-released"):
                await fetch(items)
        assert log == ["inner cleanup", "outer cleanup"]

    run(server, scenario)


@forms
@pytest.mark.parametrize("blocked", [False, True])
def test_fetch_right_after_the_loss(server, name, lock, blocked):
    async def scenario(client):
        async def work():
            async with lock(client, name) as grant:
                yield grant
                yield "ran on"

        items = work()
        grant = await fetch(items)
        server.force_release(name, grant.token)
        if blocked:  # the event loop has not seen the loss yet
            eventually(lambda: not grant.held)
        await grant.wait_lost()
        with pytest.raises(latchkey.LockLost):
            await anext(items)

    run(server, scenario)


@forms
def test_loss_at_an_await_cancels_only_the_fetching_task(server, name, lock):
    async def scenario(client):
        async def work():
            async with lock(client, name) as grant:
                yield
                server.force_release(name, grant.token)
                await asyncio.Event().wait()

        async def outer():
            async for item in work():
                yield item

        for items in work(), outer():
            await anext(items)
            fetching = fetch(items)
            await asyncio.wait([fetching])
            assert isinstance(fetching.exception(), latchkey.LockLost)
            assert fetching.cancelling() == 0

    run(server, scenario)


@forms
def test_loss_cancels_the_body_of_a_context_manager(server, name, lock):
    async def scenario(client):
        with pytest.raises(latchkey.LockLost):
            async with lock(client, name) as grant:
                server.force_release(name, grant.token)
                await asyncio.Event().wait()

    run(server, scenario)


def test_loss_cancels_a_task_that_drives_the_generator_as_a_context_manager(server, name):
    async def scenario(client):
        async def provide():
            async with client.lock(name) as grant:
                yield grant

        provider = provide()
        server.force_release(name, (await anext(provider)).token)
        with pytest.raises(asyncio.CancelledError) as caught:
            await asyncio.Event().wait()
        with pytest.raises(latchkey.LockLost):
            await provider.athrow(caught.value)
        assert asyncio.current_task().cancelling() == 0

    run(server, scenario)


class Opaque:
    """Hides what a task is waiting in, as an awaitable from an extension module does."""

    def __init__(self, awaitable: Awaitable[object]) -> None:
        self.awaitable = awaitable

    def __await__(self) -> Iterator[object]:
        return itertools.chain(self.awaitable.__await__())


def test_loss_during_a_hidden_step_cancels_the_entering_task(server: Server, name: str) -> None:
    """The step reaches its `yield` between the loss and the start of the helper task."""

    async def scenario(client: latchkey.AsyncClient) -> None:
        async def provide() -> AsyncGenerator[None]:
            async with client.lock(name) as grant:
                yield
                ready, interrupt = asyncio.Event(), grant._lookout.on_end

                def on_end() -> None:
                    ready.set()
                    interrupt()

                grant._lookout.on_end = on_end
                server.force_release(name, grant.token)
                await ready.wait()
                yield

        async def work() -> None:
            await anext(provider)
            await Opaque(anext(provider))
            await asyncio.Event().wait()

        provider = provide()
        worker = asyncio.create_task(work())
        await asyncio.wait([worker])
        assert worker.cancelled()
        await provider.aclose()

    run(server, scenario)


def test_abandoned_generator_releases_its_lock(server, name):
    async def scenario(client):
        async def work():
            async with client.lock(name, ttl=600):
                yield

        await fetch(work())
        await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and not server.tokens(name))

    run(server, scenario)


def test_nested_locks_are_lost_together(server, name):
    async def scenario(client):
        cleaned = asyncio.Event()

        async def work():
            async with client.lock(name + "-outer") as outer:
                with contextlib.suppress(latchkey.LockLost):
                    async with client.lock(name) as inner:
                        try:
                            yield inner, outer
                        finally:
                            await outer.wait_lost()
                            cleaned.set()
                yield "ran on"

        items = work()
        for grant in await fetch(items):
            server.force_release(grant.name, grant.token)
            await grant.wait_lost()
        await cleaned.wait()
        with pytest.raises(latchkey.LockLost, match="outer"):
            await fetch(items)

    run(server, scenario)


@forms
def test_consumer_that_closes_the_generator_runs_its_cleanup(server, name, lock):
    async def scenario(client):
        cleaned_in = []

        async def work():
            async with lock(client, name) as grant:
                try:
                    yield grant
                finally:
                    await asyncio.sleep(0)  # the helper task runs here, and must not cancel the cleanup
                    cleaned_in.append(asyncio.current_task())

        async def consume():
            async with contextlib.aclosing(work()) as items:
                async for grant in items:
                    server.force_release(name, grant.token)
                    await asyncio.Event().wait()

        consumer = asyncio.create_task(consume())
        with pytest.raises(asyncio.CancelledError):
            await consumer
        assert cleaned_in == [consumer]

    run(server, scenario)


def test_fetch_of_a_consumer_that_ignores_the_cancellation_is_stopped(server, name):
    async def scenario(client):
        async def work():
            async with client.lock(name) as grant:
                yield grant
                await asyncio.Event().wait()

        items = work()
        server.force_release(name, (await anext(items)).token)
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        asyncio.current_task().uncancel()
        with pytest.raises(latchkey.LockLost):
            await anext(items)

    run(server, scenario)


@pytest.mark.parametrize("form", ["block", "decorator", "generator"])
def test_no_step_runs_after_a_pause(server, name, form):
    """The awaited result is ready when the event loop resumes."""

    resumed = threading.Event()

    async def scenario(client):
        steps = []

        def pause():
            """Blocks the background thread and the event loop, and resumes the event loop first."""
            client._core.engine.submit(lambda: resumed.wait(PATIENCE))
            eventually(lambda: not server.tokens(name))

        async def step():
            loop = asyncio.get_running_loop()
            result = loop.create_future()
            loop.call_soon(loop.call_soon, lambda: result.done() or result.set_result(None))
            loop.call_soon(pause)
            steps.append(await result)

        async def block():
            async with client.lock(name, ttl=2):
                await step()

        async def generator():
            async with client.lock(name, ttl=2):
                yield await step()

        calls = {"block": block, "decorator": client.lock(name, ttl=2)(step)}
        try:
            with pytest.raises(latchkey.LockLost):
                await calls.get(form, lambda: anext(generator()))()
        finally:
            resumed.set()
        assert steps == []

    run(server, scenario)
