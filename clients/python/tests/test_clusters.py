"""The cluster check, in virtual time. e2e/contract runs it on real clusters."""

import asyncio
import contextlib

import pytest
from conftest import PATIENCE, Proxy, Server, await_renewals, eventually
from test_policy import model, virtual  # noqa: F401

import latchkey
from latchkey._clusters import Clusters, Source


class Node:
    """An endpoint with one address. A cluster of None refuses connections."""

    def __init__(self, url, cluster):
        self.url, self.cluster, self.latency, self.asked = url, cluster, 0.01, 0
        self.address = 2, (url, 1)

    async def resolve(self):
        return [self.address]

    async def identify(self, _address):
        self.asked += 1
        await asyncio.sleep(self.latency)
        if self.cluster is None:
            raise ConnectionRefusedError
        return self.cluster


class Check:
    def __init__(self, engine, *clusters):
        self.nodes = [Node(f"node{i}", cluster) for i, cluster in enumerate(clusters)]
        self.clusters = Clusters(engine, self.nodes)

    async def admits(self, endpoint):
        node = self.nodes[endpoint]
        self.clusters.record(Source(endpoint, node.address), node.cluster)
        try:
            await self.clusters.admit(node.cluster, 0.01)
        except latchkey.DifferentClusters as error:
            self.message = str(error)
            return False
        return True


@virtual
async def test_calls_share_one_survey(model):  # noqa: F811
    check = Check(model.engine, "a", "a", "a")
    assert all(await asyncio.gather(*(check.admits(0) for _ in range(10))))
    await asyncio.sleep(120)
    assert await check.admits(0)
    await asyncio.sleep(1)
    assert [node.asked for node in check.nodes] == [0, 1, 1]


@virtual
async def test_two_clusters_are_refused_with_backoff(model):  # noqa: F811
    check = Check(model.engine, "a", "b", "a")
    for _ in range(200):
        assert not await check.admits(0)
        await asyncio.sleep(0.1)
    assert "different clusters: cluster a has node0, node2; cluster b has node1" in check.message
    assert check.nodes[1].asked < 12


@virtual
async def test_late_response_ends_the_trust(model):  # noqa: F811
    check = Check(model.engine, "a", "b")
    check.nodes[1].latency = 5
    assert await check.admits(0)
    assert model.now() < 0.3
    await asyncio.sleep(5)
    assert not await check.admits(0)


@virtual
async def test_address_that_never_responded_is_asked_once_per_minute(model):  # noqa: F811
    check = Check(model.engine, "a", None)
    assert await check.admits(0)
    check.nodes[1].cluster = "b"
    while await check.admits(0):  # noqa: ASYNC110
        await asyncio.sleep(1)
    assert 60 < model.now() < 63


@virtual
async def test_silent_address_keeps_its_record_for_ten_minutes(model):  # noqa: F811
    check = Check(model.engine, "a", None)
    assert await check.admits(0)
    await asyncio.sleep(1000)
    check.nodes[0].cluster, check.nodes[1].cluster = None, "b"
    while not await check.admits(1):  # noqa: ASYNC110
        await asyncio.sleep(5)
    assert 1600 < model.now() < 1610


@pytest.mark.parametrize("addresses", ["same", "new"])
@virtual
async def test_restored_cluster_is_trusted_although_a_node_is_frozen(model, addresses):  # noqa: F811
    check = Check(model.engine, "a", "a", "a")
    assert await check.admits(0)
    for node in check.nodes:
        node.cluster = "b"
        if addresses == "new":
            node.address = 2, (node.url + "-new", 1)
    check.nodes[2].latency = 1e6
    while not await check.admits(0):  # noqa: ASYNC110
        await asyncio.sleep(1)
    assert 10 < model.now() < 12
    check.clusters.close()


@virtual
async def test_cluster_that_still_responds_is_not_replaced(model):  # noqa: F811
    check = Check(model.engine, "a", "a")
    assert await check.admits(0)
    check.nodes[0].cluster = "b"
    for _ in range(30):
        assert not await check.admits(0)
        await asyncio.sleep(1)


def test_holder_and_waiter_stay_in_their_cluster(server, client, proxy, name, fast_renewals):
    with contextlib.closing(Server()) as other, contextlib.closing(Proxy(server.address)) as stray:
        own = latchkey.Client([stray.address, proxy.address])
        grant, blocker = own.acquire(name, ttl=600), client.acquire(name + "-busy")
        transport, cluster = own._core.transport, grant._session._renewer.session.cluster

        def has_met_the_other_cluster():
            if transport.clusters.trusts(cluster):
                transport.calls.preferred = 0  # a broken connection alone can move the client
                return False
            return transport.calls.preferred == 1

        async def wait():
            waiter = asyncio.create_task(own.lock(name + "-busy", ttl=600)(asyncio.sleep)(0))
            await asyncio.to_thread(server.await_waiters, name + "-busy", 1)
            stray.target = other.address
            stray.shut(*stray.sockets)
            await asyncio.to_thread(eventually, has_met_the_other_cluster)
            await_renewals(grant._session)
            blocker.release()
            await asyncio.wait_for(waiter, PATIENCE)

        with pytest.raises(latchkey.DifferentClusters, match=name):
            asyncio.run(wait())
        assert grant.held
        grant.release()
        own.close()
        assert server.tokens(name) == server.tokens(name + "-busy") == []
