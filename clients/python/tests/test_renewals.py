"""Renewals that are due together share a request, and a waiting candidate keeps its connections."""

import asyncio

import pytest
from conftest import PATIENCE, await_renewals, eventually

import latchkey
from latchkey import _election, _renewals
from latchkey._calls import Rank
from latchkey._pacing import Lease
from latchkey._responses import ACQUIRE, OPEN_SESSION, RENEW_SESSION, RENEWALS

UNAVAILABLE = {"status": 503, "body": {"error": "latchkey: no leader", "error_code": "unavailable"}}


@pytest.fixture
def sessions(server):
    return [server.post(OPEN_SESSION, ttl_ms=600_000)["session_id"] for _ in range(5)]


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr("latchkey._pacing.MIN_PATIENCE", PATIENCE)


def start(transport, session):
    renewal = transport.renewals.renew({"session_id": session}, Lease(600, 600), Rank.WAITER, None)
    return asyncio.ensure_future(renewal)


def renew(endpoints, sessions, **options):
    """Renews the sessions at once, and returns the statuses."""

    async def run(transport):
        return [one.status for one in await asyncio.gather(*(start(transport, one) for one in sessions))]

    with latchkey.Client(endpoints, **options) as client, client._core.calling(run) as result:
        return result.get()


@pytest.mark.parametrize(("limit", "value"), [("MAX_BATCH", 2), ("MAX_BATCH_BYTES", 200)])
def test_batches_are_bounded(endpoint, sessions, patient, monkeypatch, limit, value):
    monkeypatch.setattr(_renewals, limit, value)
    assert renew(endpoint.address, ["1", *sessions[1:]]) == [403] + [200] * 4
    assert sorted(endpoint.paths) == [RENEW_SESSION, RENEWALS, RENEWALS]


def test_failed_renewals_are_retried_together(server, endpoint, sessions, patient):
    sizes = []

    def fail_all_but_two(request):
        sizes.append(len(request["renewals"]))
        return 200, {
            "results": server.post(RENEWALS, **request)["results"][:2] + [UNAVAILABLE] * (sizes[-1] - 2)
        }

    endpoint.responses[RENEWALS] = fail_all_but_two
    assert renew(endpoint.address, sessions) == [200] * 5
    assert (sizes, endpoint.paths[2:]) == ([5, 3], [RENEW_SESSION])


@pytest.mark.parametrize(
    "results",
    [[UNAVAILABLE] * 5, [{"status": 200, "body": {}}] * 4, None],
    ids=["failed", "short", "foreign"],
)
def test_batch_fails_over(server, endpoint, sessions, patient, results):
    endpoint.responses[RENEWALS] = 200, {"results": results}
    assert renew([endpoint.address, server.address], sessions) == [200] * 5
    assert endpoint.paths == [RENEWALS]


def test_batch_leaves_a_frozen_node(server, proxy, sessions):
    proxy.flowing.clear()
    assert renew([proxy.address, server.address], sessions) == [200] * 5


def test_batch_logs_in(guarded):
    sessions = [guarded.post(OPEN_SESSION, ttl_ms=600_000)["session_id"] for _ in range(2)]
    assert renew(guarded.address, sessions, user="root", password="secret") == [200] * 2


def test_retry_omits_a_cancelled_renewal(endpoint, sessions):
    async def run(transport):
        cancelled, *others = (start(transport, one) for one in sessions)
        while not endpoint.paths:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        cancelled.cancel()
        endpoint.responses[RENEWALS] = lambda request: (502, {}) if len(request["renewals"]) == 5 else None
        await asyncio.gather(*others)

    endpoint.responses[RENEWALS] = 502, {}
    with latchkey.Client(endpoint.address) as client, client._core.calling(run) as result:
        result.get()


def test_batch_reports_a_force_release_to_one_holder(server, endpoint, name, fast_renewals, monkeypatch):
    monkeypatch.setattr(_renewals, "GATHER", 0.1)
    with latchkey.Client(endpoint.address) as client:
        lost, *others = (client.acquire(f"{name}-{i}", ttl=600) for i in range(3))
        eventually(lambda: RENEWALS in endpoint.paths)
        server.force_release(lost.name, lost.token)
        assert lost.wait_lost(PATIENCE)
        await_renewals(others[0]._session)
        assert all(grant.held for grant in others)


def test_candidate_keeps_its_connection_and_position(server, proxy, client, name, patient, monkeypatch):
    monkeypatch.setattr(_election, "FIRST_POLL", 0.05)
    monkeypatch.setattr(_election, "POLL", 0.05)
    monkeypatch.setattr("latchkey._renewer.RENEWER_DELAY", PATIENCE)
    with latchkey.Client(proxy.address) as other:
        with client.lock(name):
            candidate = other.elect(name, ttl=600)
            (waiter,) = server.await_waiters(name, 1)
            sockets = len(proxy.sockets)
            eventually(lambda: len(proxy.acquires) > 5)
            assert len(proxy.sockets) == sockets
        assert candidate.wait_leader(PATIENCE) == waiter["fencing_token"]


def test_term_takes_three_requests(endpoint, name, patient, no_renewals):
    with latchkey.Client(endpoint.address) as client:
        client.lead(name, lambda _: None, ttl=600)
    assert endpoint.paths == [OPEN_SESSION, ACQUIRE, "/api/v1/sessions/close"]
