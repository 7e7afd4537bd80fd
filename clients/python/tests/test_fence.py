"""The parts of the fencing check that need no database. e2e/fencing runs it on PostgreSQL."""

import pickle
from pathlib import Path
from unittest import mock

import pytest

import latchkey


@pytest.fixture
def cursor():
    cursor = mock.Mock()
    cursor.connection.autocommit = False
    cursor.fetchone.return_value = (7,)
    return cursor


def test_migration_is_that_of_go():
    path = Path(__file__).parents[3] / "fence/internal/statements/migration.sql"
    assert path.read_text() == latchkey.FENCE_MIGRATION


@pytest.mark.parametrize("row", [(7,), [7], {"last_fencing_token": 7}, 7], ids=str)
def test_stale_token(cursor, row):
    cursor.fetchone.return_value = row
    latchkey.check_fence(cursor, "ledger", 7)
    with pytest.raises(latchkey.StaleToken, match="has seen token 7, got 6") as caught:
        latchkey.check_fence(cursor, "ledger", 6)
    error = pickle.loads(pickle.dumps(caught.value))  # as a process pool does
    assert (error.resource, error.token, error.newest) == ("ledger", 6, 7)


@pytest.mark.parametrize("token", [0, -1, 2**63, None, True, "7", 7.0])
def test_invalid_token(cursor, token):
    with pytest.raises(ValueError if type(token) is int else TypeError, match="token must be"):
        latchkey.check_fence(cursor, "ledger", token)
    cursor.execute.assert_not_called()


def test_autocommit_needs_a_transaction(cursor):
    cursor.connection.autocommit = True
    cursor.connection.info.transaction_status = 0
    with pytest.raises(ValueError, match="autocommit"):
        latchkey.check_fence(cursor, "ledger", 7)
    assert "INSERT" not in str(cursor.execute.mock_calls)
    cursor.connection.info.transaction_status = 2
    latchkey.check_fence(cursor, "ledger", 7)


def test_asynchronous_cursor_is_rejected():
    with pytest.raises(TypeError, match="synchronous"):
        latchkey.check_fence(mock.AsyncMock(), "ledger", 7)
