"""An error that means "the function has not run" comes from the call's own acquire, and names its lock."""

import asyncio

import pytest
from conftest import free_address

import latchkey


@pytest.fixture
def busy(client, name):
    with client.lock(name + "-stock") as grant:
        yield grant.name


@pytest.mark.parametrize("form", ["with", "async with", "def", "async def", "generator", "lead"])
def test_busy_inner_lock(server, client, name, busy, form):
    def work(_grant=None):
        client.acquire(busy, timeout=0)

    def block():
        with client.lock(name):
            work()

    async def async_block():
        async with latchkey.AsyncClient(server.address) as other, other.lock(name):
            work()

    async def coroutine():
        work()

    def generator():
        yield work()

    calls = {
        "with": block,
        "async with": lambda: asyncio.run(async_block()),
        "def": client.lock(name)(work),
        "async def": lambda: asyncio.run(client.lock(name)(coroutine)()),
        "generator": lambda: list(client.lock(name)(generator)()),
        "lead": lambda: client.lead(name, work),
    }
    with pytest.raises(latchkey.NestedCallFailed, match=f"'{name}'.*'{busy}'") as caught:
        calls[form]()
    assert isinstance(caught.value.__cause__, latchkey.NotAcquired)
    assert server.tokens(name) == []


def test_inner_outage(client, name):
    with (
        latchkey.Client(free_address(), request_timeout=0.05) as other,
        pytest.raises(latchkey.NestedCallFailed) as caught,
        client.lock(name),
    ):
        other.acquire("inner")
    assert isinstance(caught.value.__cause__, latchkey.Unavailable)


def test_inner_list_of_two_clusters(client, name):
    with pytest.raises(latchkey.NestedCallFailed), client.lock(name):
        raise latchkey.DifferentClusters("the endpoints of an inner client")


def test_member_of_an_exception_group(server, name, busy):
    async def main():
        async with latchkey.AsyncClient(server.address) as client, client.lock(name):  # noqa: SIM117
            async with asyncio.TaskGroup() as group:
                group.create_task(client.acquire(busy, timeout=0))

    with pytest.raises(ExceptionGroup) as caught:
        asyncio.run(main())
    assert [type(error) for error in caught.value.exceptions] == [latchkey.NestedCallFailed]


@pytest.mark.parametrize("method", ["acquire", "holders", "leader"])
@pytest.mark.parametrize("fault", ["outage", "login", "closed"])
def test_error_names_its_lock(guarded, name, method, fault):
    address, timeout = (free_address(), 0.05) if fault == "outage" else (guarded.address, 60)
    with latchkey.Client(address, user="root", password="wrong", request_timeout=timeout) as client:
        if fault == "closed":
            client.close()
        with pytest.raises(latchkey.Error, match=name):
            getattr(client, method)(name)
