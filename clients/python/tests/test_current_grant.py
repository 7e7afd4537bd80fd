"""A decorated function can get its fencing token."""

import asyncio

import pytest

import latchkey


def current_token(name=None):
    return latchkey.current_grant(name).token


def assert_no_grant(name=None):
    with pytest.raises(LookupError, match="decorated"):
        latchkey.current_grant(name)


def test_stacked_decorators(server, client, name):
    @client.lock(name + "-outer")
    @client.skip_if_busy(name)
    def function():
        assert [current_token()] == server.tokens(name)
        assert [current_token(name + "-outer")] == server.tokens(name + "-outer")
        assert_no_grant("another")
        return "ran"

    assert function() == "ran"
    assert_no_grant()


def test_generator_does_not_pass_its_grant_to_its_consumer(server, client, name):
    at_close = []

    @client.lock(name)
    def items():
        try:
            yield current_token()
        finally:
            at_close.append(current_token())

    generator = items()
    token = next(generator)
    assert server.tokens(name) == [token]
    assert_no_grant()
    generator.close()
    assert at_close == [token]


def test_concurrent_calls_have_their_own_grants(server, client, name):
    together = asyncio.Barrier(2)

    @client.lock(name, shared=True)
    async def function():
        await together.wait()
        return await asyncio.to_thread(current_token)

    async def main():
        return await asyncio.gather(function(), function())

    assert len(set(asyncio.run(main()))) == 2


def test_async_generator_in_several_tasks(server, client, name):
    at_close = []

    @client.lock(name)
    async def items():
        try:
            while True:
                yield current_token()
        finally:
            at_close.append(current_token())

    async def main():
        generator = items()
        token = await asyncio.ensure_future(anext(generator))
        assert [await anext(generator)] == [token] == server.tokens(name)
        assert_no_grant()
        await generator.aclose()
        assert at_close == [token]

    asyncio.run(main())
