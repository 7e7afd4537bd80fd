"""`lock` as a decorator holds the lock while the function's body runs."""

import asyncio
import contextlib
import functools
import gc
import inspect
import threading

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey._responses import ACQUIRE


@pytest.fixture(params=["Client", "AsyncClient"])
def run(request, server, client):
    """Runs a scenario on an event loop, with either kind of client."""

    async def main(scenario):
        async with asyncio.timeout(PATIENCE), latchkey.AsyncClient(server.address) as other:
            await scenario(client if request.param == "Client" else other)

    return lambda scenario: asyncio.run(main(scenario))


def passing_through(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


def without_wraps(function):
    return lambda *args, **kwargs: function(*args, **kwargs)


def as_object(function):
    class Work:
        async def __call__(self, *args):
            return await function(*args)

    return Work()


def test_function(server, client, name):
    @client.lock(name)
    def work(value):
        """Text."""
        return value, len(server.tokens(name))

    assert [work(1), work(value=2)] == [(1, 1), (2, 1)]
    assert (work.__name__, work.__doc__, server.tokens(name)) == ("work", "Text.", [])


@pytest.mark.parametrize(
    "form", [lambda f: f, functools.partial, as_object], ids=["def", "partial", "object"]
)
def test_coroutines_exclude_each_other(server, run, name, form):
    inside = []

    async def work(value):
        inside.append(value)
        assert len(server.tokens(name)) == 1
        if value == inside[0] and len(inside) == 1:
            await asyncio.to_thread(server.await_waiters, name, 1)
        inside.append(value)
        return value

    async def scenario(client):
        locked = client.lock(name)(form(work))
        assert inspect.iscoroutinefunction(locked)
        assert await asyncio.gather(locked(1), locked(2)) == [1, 2]

    run(scenario)
    assert inside in ([1, 1, 2, 2], [2, 2, 1, 1])
    assert server.tokens(name) == []


def test_loss_cancels_a_coroutine(server, run, name, fast_renewals):
    async def scenario(client):
        @client.lock(name)
        async def work():
            server.force_release(name, *server.tokens(name))
            await asyncio.Event().wait()

        with pytest.raises(latchkey.LockLost):
            await work()
        assert asyncio.current_task().cancelling() == 0

    run(scenario)


def test_cancelled_coroutines_leave_nothing(server, run, name):
    async def scenario(client):
        @client.lock(name, ttl=600)
        async def work():
            assert server.tokens(name)
            await asyncio.Event().wait()

        tasks = [asyncio.create_task(work()) for _ in range(2)]
        await asyncio.to_thread(eventually, lambda: tasks[0].done() or server.queue(name)["waiters"])
        for task in tasks:
            assert task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)
        await asyncio.to_thread(eventually, lambda: not server.tokens(name))

    run(scenario)


@pytest.mark.parametrize(
    "form", [lambda f: f, passing_through, without_wraps], ids=["def", "wrapped", "bare"]
)
def test_generator(server, client, name, form):
    @client.lock(name)
    @form
    def work():
        try:
            yield (yield len(server.tokens(name)))
        except KeyError:
            yield "caught"
        return "result"

    items = work()
    assert server.tokens(name) == []
    assert [next(items), items.send("sent"), items.throw(KeyError())] == [1, "sent", "caught"]
    with pytest.raises(StopIteration, match="result"):
        next(items)
    assert server.tokens(name) == []


def test_async_generator(server, run, name):
    async def scenario(client):
        @client.lock(name)
        async def work():
            try:
                yield (yield len(server.tokens(name)))
            except KeyError:
                yield "caught"

        items = work()
        assert server.tokens(name) == []
        assert await anext(items) == 1
        assert [await items.asend("sent"), await items.athrow(KeyError())] == ["sent", "caught"]
        assert await anext(items, "end") == "end"
        assert server.tokens(name) == []

    run(scenario)


def test_generators_clean_up_under_the_lock(server, client, run, name):
    holders = []

    @client.lock(name)
    def work():
        try:
            yield
        finally:
            holders.append(len(server.tokens(name)))

    async def scenario(client):
        @client.lock(name)
        async def work():
            try:
                yield
            finally:
                holders.append(len(await asyncio.to_thread(server.tokens, name)))

        async with contextlib.aclosing(work()) as items:
            await anext(items)

    with contextlib.closing(work()) as items:
        next(items)
    run(scenario)
    assert (holders, server.tokens(name)) == ([1, 1], [])


def test_generator_is_not_resumed_after_a_loss(server, client, name):
    @client.lock(name)
    def work():
        yield
        pytest.fail("the generator ran on")

    items = work()
    next(items)
    client.close()
    with pytest.raises(latchkey.LockLost):
        next(items)


@pytest.mark.parametrize("suspended", [True, False], ids=["at a yield", "at an await"])
def test_loss_stops_an_async_generator_in_any_task(server, run, name, fast_renewals, suspended):
    async def scenario(client):
        @client.lock(name)
        async def work():
            yield
            assert not suspended, "the generator ran on"
            server.force_release(name, *server.tokens(name))
            await asyncio.Event().wait()

        items = work()
        await anext(items)
        if suspended:
            (session,) = client._core.sessions
            server.force_release(name, *server.tokens(name))
            await asyncio.to_thread(session.ended.wait, PATIENCE)
        with pytest.raises(latchkey.LockLost):
            await asyncio.ensure_future(anext(items))

    run(scenario)


def test_generator_that_is_collected_on_the_background_thread(server, client, name):
    @client.lock(name, ttl=600)
    def work():
        yield

    cycle = [work()]
    next(cycle[0])
    assert server.tokens(name)
    cycle.append(cycle)
    del cycle
    collected = threading.Event()
    client._core.engine.submit(lambda: (gc.collect(), collected.set()))
    assert collected.wait(PATIENCE)
    eventually(lambda: not server.tokens(name))


async def coroutine():
    pytest.fail("the body ran")


async def async_generator():
    yield pytest.fail("the body ran")


def generator():
    yield pytest.fail("the body ran")


@pytest.mark.parametrize(
    "function",
    [
        passing_through(coroutine),
        passing_through(async_generator),
        without_wraps(coroutine),
        functools.wraps(coroutine)(lambda: asyncio.create_task(coroutine())),
        contextlib.contextmanager(generator),
        contextlib.asynccontextmanager(async_generator),
    ],
    ids=["coroutine", "async generator", "bare wrapper", "task", "context manager", "async context manager"],
)
def test_client_rejects_a_result_that_would_run_later(server, client, name, function):
    async def main():
        with pytest.raises(TypeError, match="after the release"):
            client.lock(name)(function)()
        await asyncio.sleep(0)

    asyncio.run(main())
    assert server.tokens(name) == []


def test_plain_function_may_return_a_task(server, client, name):
    @client.lock(name)
    def start():
        return asyncio.create_task(asyncio.sleep(0, len(server.tokens(name))))

    async def main():
        assert await start() == 1

    asyncio.run(main())


@pytest.mark.parametrize("form", ["def", "async def", "lead", "async lead"])
@pytest.mark.parametrize(
    "make",
    [generator, async_generator, coroutine, lambda: (pytest.fail("the body ran") for _ in range(1))],
    ids=["generator", "async generator", "coroutine", "generator expression"],
)
def test_result_whose_body_would_run_without_the_lock_is_refused(server, client, name, form, make):
    def plain(_grant=None):
        return make()

    async def asynchronous(_grant=None):
        return make()

    async def lead():
        async with latchkey.AsyncClient(server.address) as other:
            await other.lead(name, asynchronous)

    calls = {
        "def": client.lock(name)(plain),
        "async def": lambda: asyncio.run(client.lock(name)(asynchronous)()),
        "lead": lambda: client.lead(name, plain),
        "async lead": lambda: asyncio.run(lead()),
    }
    with pytest.raises(TypeError, match=f"would run after .*{name}"):
        calls[form]()
    assert server.tokens(name) == []


def test_async_client_awaits_any_awaitable_and_nothing_else(server, name):
    async def work():
        return len(server.tokens(name))

    async def main():
        async with latchkey.AsyncClient(server.address) as client:
            for function in passing_through(work), lambda: asyncio.create_task(work()):
                assert await client.lock(name)(function)() == 1
            for function in list, generator, passing_through(async_generator):
                with pytest.raises(TypeError):
                    await client.lock(name)(function)()

    asyncio.run(main())


def test_one_lock_object_serves_one_block(client, name):
    lock = client.lock(name, shared=True)
    with lock, pytest.raises(RuntimeError, match="call lock"), lock:
        pass


def test_skip_if_busy(server, client, name):
    function = client.skip_if_busy(name)(lambda: len(server.tokens(name)))

    @client.skip_if_busy(name)
    def items():
        yield len(server.tokens(name))

    assert (function(), list(items())) == (1, [1])
    with client.lock(name):
        assert (function(), list(items())) == (None, [])


def test_skip_if_busy_with_asyncio(server, run, name):
    async def scenario(client):
        @client.skip_if_busy(name)
        async def function():
            return [item async for item in items()]

        @client.skip_if_busy(name, timeout=0.01)
        async def items():
            yield await function()

        assert await function() == []
        assert [item async for item in items()] == [None]

    run(scenario)


@pytest.mark.parametrize("status", [403, 409, 429, 503, 507])
def test_skip_if_busy_raises_unless_the_lock_is_busy(endpoint, name, status):
    endpoint.responses[ACQUIRE] = status, {"error": "latchkey: another failure"}
    with latchkey.Client(endpoint.address, request_timeout=0.3) as client, pytest.raises(latchkey.Error):
        client.skip_if_busy(name)(print)()


def test_skip_if_busy_warns_that_a_minimum_skips_retries(client, name, caplog):
    with pytest.raises(ZeroDivisionError):
        client.skip_if_busy(name, hold_at_least=600)(lambda: 1 / 0)()
    assert "skips its retries" in caplog.text


def test_skip_if_busy_passes_on_the_errors_of_the_function(client, name):
    with pytest.raises(latchkey.NestedCallFailed):
        client.skip_if_busy(name)(client.acquire)(name, timeout=0)


@pytest.mark.parametrize("method", ["lock", "skip_if_busy"])
@pytest.mark.parametrize("wrap", [passing_through, functools.cache, as_object])
def test_decorator_without_a_name_is_rejected(run, method, wrap):
    async def scenario(client):
        with pytest.raises(TypeError, match="lock name is missing"):
            getattr(client, method)(wrap(lambda order: order))

    run(scenario)


def test_override_may_derive_the_name_from_a_function(server):
    class ByFunction(latchkey.Client):
        def acquire(self, name, **options):
            return super().acquire(name.__name__, **options)

    with ByFunction(server.address) as client, client.lock(passing_through):
        assert client.holders("passing_through")
