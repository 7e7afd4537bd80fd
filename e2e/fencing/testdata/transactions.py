"""Runs the commands of languages_test.go. The arguments are a DB-API module and a DSN."""

import dataclasses
import importlib
import itertools
import sys
from collections.abc import Callable
from typing import Any

import latchkey

driver = importlib.import_module(sys.argv[1])
connection = driver.connect(sys.argv[2])


@dataclasses.dataclass
class Account:
    owner: str


def with_own_rules(base: type) -> type:
    """Return a cursor class that rejects `%s`, like RawCursor, which psycopg has only since 3.2."""

    class Cursor(base):
        def execute(self, statement: str, *arguments: object) -> object:
            assert "%s" not in statement
            return super().execute(statement, *arguments)

    return Cursor


def cursor_kinds() -> list[Callable[[], Any]]:
    """Return functions that open the kinds of cursor that a program may pass to check_fence."""
    kinds = [connection.cursor, lambda: connection.cursor("named")]
    if driver.__name__ == "psycopg2":
        extras = importlib.import_module("psycopg2.extras")
        classes = [extras.RealDictCursor, extras.NamedTupleCursor, with_own_rules(driver.extensions.cursor)]
        return kinds + [lambda one=one: connection.cursor(cursor_factory=one) for one in classes]
    factories = [driver.rows.class_row(Account), driver.rows.dict_row, driver.rows.args_row(str)]
    classes = [driver.ClientCursor, getattr(driver, "RawCursor", None) or with_own_rules(driver.Cursor)]
    kinds += [lambda one=one: connection.cursor(row_factory=one) for one in factories]
    return kinds + [lambda one=one: one(connection, row_factory=factories[0]) for one in classes]


def check(resource: str, token: int) -> None:
    """Check with every kind of cursor. They take turns to be the first, which finds a stale token."""
    for open_cursor in [next(first_kinds), *cursor_kinds()]:
        with open_cursor() as cursor:
            latchkey.check_fence(cursor, resource, token)


first_kinds = itertools.cycle(cursor_kinds())


def run(command: str, argument: str) -> None:
    cursor = connection.cursor()
    if command == "check":
        token, resource = argument.split(" ", 1)
        check(resource, int(token))
    elif command == "migrate":
        cursor.execute(latchkey.FENCE_MIGRATION)
    elif command == "exec":
        cursor.execute(argument)
    elif command == "autocommit":
        connection.autocommit = True
    elif command == "commit":
        connection.commit()
    else:
        connection.rollback()


for line in sys.stdin.buffer:
    command, _, argument = line.decode().rstrip("\n").partition(" ")
    try:
        run(command, argument)
        print("ok", flush=True)
    except latchkey.StaleToken as stale:
        print("stale", stale.token, stale.newest, flush=True)
    except ValueError as error:
        print("invalid", error, flush=True)
