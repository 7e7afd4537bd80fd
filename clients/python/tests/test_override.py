"""`lock` goes through an `acquire` that a subclass or a test has replaced."""

import asyncio
from unittest import mock

import pytest
from conftest import PATIENCE

import latchkey


class Prefixed(latchkey.Client):
    def acquire(self, name, prefix="tenant-", **options):
        return super().acquire(prefix + name, **options)


class AsyncPrefixed(latchkey.AsyncClient):
    async def acquire(self, name, **options):
        return await super().acquire("tenant-" + name, **options)


def test_subclass(server, name):
    with Prefixed(server.address) as client:
        with client.lock(name, prefix="other-") as grant:
            assert server.tokens("other-" + name) == [grant.token]
            with pytest.raises(latchkey.Deadlock):
                client.acquire(name, prefix="other-")
        assert server.tokens("other-" + name) == []
        for decorator in client.lock, client.skip_if_busy:
            assert decorator(name)(server.tokens)("tenant-" + name)
        with pytest.raises(latchkey.LockLost), client.lock(name) as grant:
            server.force_release(grant.name, grant.token)


def test_async_subclass(server, name, fast_renewals):
    async def main():
        async with asyncio.timeout(PATIENCE), AsyncPrefixed(server.address) as client:
            async with client.lock(name) as grant:
                assert server.tokens("tenant-" + name) == [grant.token]
            assert server.tokens("tenant-" + name) == []
            with pytest.raises(latchkey.LockLost):
                async with client.lock(name) as grant:
                    server.force_release(grant.name, grant.token)
                    await asyncio.Event().wait()

    asyncio.run(main())


def test_threaded_subclass_is_not_bypassed_for_a_coroutine(server, name):
    with Prefixed(server.address) as client, pytest.raises(TypeError, match="overrides acquire"):
        asyncio.run(client.lock(name)(asyncio.sleep)(0))


def test_mock(client, name):
    with mock.patch.object(latchkey.Client, "acquire") as acquire, client.lock(name, ttl=5) as grant:
        assert grant is acquire.return_value
    acquire.assert_called_once_with(name, ttl=5)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # every method of the grant is async
def test_async_mock(server, name):
    async def main():
        with mock.patch.object(latchkey.AsyncClient, "acquire") as acquire:
            async with latchkey.AsyncClient(server.address).lock(name) as grant:
                assert grant is acquire.return_value

    asyncio.run(main())
