"""Exceptions carry the server's error_code."""

import pickle

import pytest
from conftest import PATIENCE

import latchkey
from latchkey._responses import ACQUIRE


def code_of(kind, function, *arguments, **options):
    with pytest.raises(kind) as caught:
        function(*arguments, **options)
    return pickle.loads(pickle.dumps(caught.value)).code  # as between the processes of a pool


def test_server(server, client, name, fast_renewals):
    grant = client.acquire(name)
    assert code_of(latchkey.NotAcquired, client.acquire, name, timeout=0) == "not_acquired"
    assert code_of(latchkey.RequestError, client.acquire, name * 100) == "invalid_argument"
    server.force_release(name, grant.token)
    assert grant.wait_lost(PATIENCE)
    assert code_of(latchkey.LockLost, grant.check) == "not_holder"


@pytest.mark.parametrize("cause", ["taken", "expired", "hold_limit", None])
def test_cause_of_a_loss(server, client, name, fast_renewals, monkeypatch, cause):
    monkeypatch.setattr("latchkey._renewer.DIAGNOSIS_TIMEOUT", PATIENCE)
    grant = client.acquire(name, ttl=600, hold_at_most=1 if cause == "hold_limit" else None)
    if cause == "taken":
        server.force_release(name, grant.token)
    elif cause == "expired":
        server.post("/api/v1/sessions/close", session_id=grant._session.id)
    elif cause is None:
        grant.release()
    assert grant._session.ended.wait(PATIENCE)
    with pytest.raises(latchkey.LockLost) as caught:
        grant.check()
    assert caught.value.cause == cause


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [
        (403, "permission_denied", latchkey.PermissionDenied),
        (403, "session_not_found", latchkey.LockLost),
        (403, None, latchkey.LockLost),
        (400, "of_a_later_release", latchkey.RequestError),
        (429, "rate_limited", latchkey.Unavailable),
    ],
)
def test_kinds(endpoint, name, status, code, kind):
    endpoint.responses[ACQUIRE] = status, {"error": "latchkey: no"} | ({"error_code": code} if code else {})
    with latchkey.Client(endpoint.address, request_timeout=2) as client:
        assert code_of(kind, client.acquire, name, timeout=0) == code
