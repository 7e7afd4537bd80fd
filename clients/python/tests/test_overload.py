"""Refusals by an overloaded server and by tenant quotas."""

import pytest

import latchkey

SESSION = "/api/v1/sessions"
TOO_MANY = 429, {"error": "etcdserver: too many requests"}


@pytest.mark.parametrize(("retry_after", "most"), [("1", 1), ("soon", 3)])
def test_refused_call_backs_off(endpoint, name, retry_after, most):
    endpoint.responses[SESSION] = *TOO_MANY, ("Retry-After", retry_after)
    with (
        latchkey.Client(endpoint.address, request_timeout=0.6) as client,
        pytest.raises(latchkey.Unavailable),
    ):
        client.acquire(name, timeout=0)
    assert endpoint.paths.count(SESSION) <= most


def test_write_rate_is_retried(server, client, name):
    server.post("/api/v1/quotas/set", prefix=name, max_writes_per_second=2)
    for i in range(4):
        assert client.acquire(f"{name}-{i}").held


def test_write_rate_of_a_campaign_is_retried(server, client, name):
    server.post("/api/v1/quotas/set", prefix=name, max_writes_per_second=1)
    for _ in range(2):
        client.lead(name, lambda _: None)


def test_full_quota_is_final(server, client, name):
    server.post("/api/v1/quotas/set", prefix=name, max_bytes=1)
    with pytest.raises(latchkey.RequestError, match="raise the quota"):
        client.acquire(name)
    with pytest.raises(latchkey.RequestError, match="raise the quota"):
        client.lead(name, lambda _: None)
