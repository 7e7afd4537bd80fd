"""Checks fencing tokens in PostgreSQL through DB-API, on the table of Go's package fencesql."""

import contextlib
import inspect
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from ._errors import StaleToken

FENCE_MIGRATION = """\
CREATE TABLE IF NOT EXISTS latchkey_fence (
\tresource           TEXT   PRIMARY KEY,
\tlast_fencing_token BIGINT NOT NULL CHECK (last_fencing_token > 0)
);
"""

# It returns a row because `rowcount` is unknown in psycopg's pipeline mode.
_RAISE_TOKEN = """\
INSERT INTO latchkey_fence AS f (resource, last_fencing_token) VALUES (%s, %s)
ON CONFLICT (resource) DO UPDATE
SET last_fencing_token = GREATEST(f.last_fencing_token, EXCLUDED.last_fencing_token)
RETURNING last_fencing_token"""

MAX_TOKEN = 2**63 - 1
_IN_TRANSACTION = 2  # libpq's PQTRANS_INTRANS


class Cursor(Protocol):
    """Any synchronous cursor of psycopg or psycopg2, or another DB-API cursor with `%s` placeholders."""

    def execute(self, statement: Any, parameters: Any, /) -> object: ...

    def fetchone(self) -> Any: ...


def check_fence(cursor: Cursor, resource: str, token: int) -> None:
    """Record a resource's token in the cursor's transaction, or raise StaleToken if it has a higher one.

    Call it before the transaction reads or writes the resource, and roll back after any exception.
    The resource's row stays locked until the transaction ends. FENCE_MIGRATION creates the table.
    If the connection is in autocommit mode and has no open transaction, raise ValueError.
    """
    if not isinstance(resource, str):
        raise TypeError(f"resource must be a str, not {type(resource).__name__}")
    if not isinstance(token, int) or isinstance(token, bool):
        raise TypeError(f"token must be an int, not {type(token).__name__}")
    if not 0 < token <= MAX_TOKEN:
        raise ValueError(f"token must be from 1 to {MAX_TOKEN}, not {token}")
    if not hasattr(cursor, "fetchone") or inspect.iscoroutinefunction(cursor.execute):
        raise TypeError(f"cursor must be a synchronous DB-API cursor, not {type(cursor).__name__}")
    with _plain_cursor(cursor) as plain:
        _require_transaction(plain)
        plain.execute(_RAISE_TOKEN, (resource, token))
        newest = _token_of(plain.fetchone())
    if newest > token:
        message = f"stale fencing token: resource {resource!r} has seen token {newest}, got {token}"
        raise StaleToken(message, resource, token, newest)


def _plain_cursor(cursor: Any) -> contextlib.AbstractContextManager[Any]:
    """Open a cursor in the same transaction, without the application's placeholders and row factory.

    A framework's wrapper is used as it is, because it may translate the driver's exceptions.
    """
    plain: contextlib.AbstractContextManager[Any] = contextlib.nullcontext(cursor)
    if (psycopg := sys.modules.get("psycopg")) and isinstance(cursor, psycopg.Cursor):
        # Programs choose ClientCursor for a pooler that lacks prepared statements.
        client_side = getattr(psycopg, "ClientCursor", ())
        kind = psycopg.ClientCursor if isinstance(cursor, client_side) else psycopg.Cursor
        plain = kind(cursor.connection, row_factory=psycopg.rows.tuple_row)
    elif (psycopg2 := sys.modules.get("psycopg2.extensions")) and isinstance(cursor, psycopg2.cursor):
        plain = cursor.connection.cursor(cursor_factory=psycopg2.cursor)
    return plain


def _require_transaction(cursor: Cursor) -> None:
    """Without a transaction, the row would be unlocked again before the write."""
    connection = getattr(cursor, "connection", None)
    if not getattr(connection, "autocommit", False):
        return
    # In `with connection`, psycopg2 begins the transaction only at the first statement.
    cursor.execute("SELECT 1", ())
    cursor.fetchone()
    info = getattr(connection, "info", None)
    if getattr(info, "transaction_status", None) != _IN_TRANSACTION:
        raise ValueError("check_fence must run in the write's transaction; begin one, or turn autocommit off")


def _token_of(row: Any) -> int:
    """A wrapped cursor's row factory decides the type of the row."""
    if isinstance(row, Mapping):
        return int(row["last_fencing_token"])
    return int(row[0] if isinstance(row, Sequence) else row)
