"""Prints the process's CPU time per uncontended lock cycle. The arguments are ADDRESS WAY CYCLES."""

import asyncio
import http.client
import json
import sys
import time
from collections.abc import Iterator
from typing import Any

import latchkey

WARMUP = 20


def names(cycles: int) -> Iterator[str]:
    """Yield a new lock name for each cycle, and measure the loop that consumes them."""
    yield from (f"bench/warmup/{i}" for i in range(WARMUP))
    began = time.process_time_ns()
    yield from (f"bench/python/{i}" for i in range(cycles))
    print(f"{(time.process_time_ns() - began) // cycles}ns")


def bare(address: str, cycles: int) -> None:
    connection = http.client.HTTPConnection(address)

    def post(call: str, **body: object) -> Any:
        headers = {"Content-Type": "application/json"}
        connection.request("POST", "/api/v1/locks/" + call, json.dumps(body).encode(), headers)
        return json.loads(connection.getresponse().read())

    for name in names(cycles):
        token = post("acquire", lock_key=name, lease_time_ms=10_000)["fencing_token"]
        assert post("release", lock_key=name, fencing_token=token)["released"]


def sync_acquire(address: str, cycles: int) -> None:
    with latchkey.Client(address) as client:
        for name in names(cycles):
            client.acquire(name).release()


def sync_with(address: str, cycles: int) -> None:
    with latchkey.Client(address) as client:
        for name in names(cycles):
            with client.lock(name):
                pass


def sync_decorator(address: str, cycles: int) -> None:
    with latchkey.Client(address) as client:

        @client.lock("bench/python")
        def work() -> None:
            pass

        for _ in names(cycles):
            work()


async def async_acquire(address: str, cycles: int) -> None:
    async with latchkey.AsyncClient(address) as client:
        for name in names(cycles):
            await (await client.acquire(name)).release()


async def async_with(address: str, cycles: int) -> None:
    async with latchkey.AsyncClient(address) as client:
        for name in names(cycles):
            async with client.lock(name):
                pass


async def async_decorator(address: str, cycles: int) -> None:
    async with latchkey.AsyncClient(address) as client:

        @client.lock("bench/python")
        async def work() -> None:
            pass

        for _ in names(cycles):
            await work()


if __name__ == "__main__":
    if coroutine := globals()[sys.argv[2]](sys.argv[1], int(sys.argv[3])):
        asyncio.run(coroutine)
