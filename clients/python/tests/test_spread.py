import random

import pytest

import latchkey


@pytest.fixture
def ordered_endpoints():
    """Overrides the fixture that turns the shuffle off."""


def test_clients_use_their_endpoints_in_every_order():
    async def order(transport):
        return tuple(pool.url for pool in transport._pools)

    orders = set()
    for _ in range(200):
        random.seed(0)  # as each process of an application may do
        client = latchkey.Client("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3")
        with client, client._core.calling(order) as result:
            orders.add(result.get())
    random.seed()
    assert len(orders) == 6
