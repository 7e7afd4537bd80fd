"""The work of an uncontended lock cycle."""

from unittest import mock

from conftest import PATIENCE

from latchkey import _renewer, _waiting


def test_short_hold_starts_no_task_that_renews_or_refreshes(client, name, monkeypatch):
    monkeypatch.setattr(_renewer, "RENEWER_DELAY", PATIENCE)
    monkeypatch.setattr(_waiting, "PROMPT", PATIENCE)
    with (
        mock.patch.object(_renewer.Renewer, "_renew") as renew,
        mock.patch.object(_waiting.Waiting, "_refresh") as refresh,
        client.lock(name, ttl=2 * PATIENCE),
    ):
        pass
    assert (renew.call_count, refresh.call_count) == (0, 0)
