"""Runs the commands of languages_test.go. The arguments are a DB-API module and a DSN."""

import importlib
import sys

import latchkey

connection = importlib.import_module(sys.argv[1]).connect(sys.argv[2])


def run(command: str, argument: str) -> None:
    cursor = connection.cursor()
    if command == "check":
        token, resource = argument.split(" ", 1)
        latchkey.check_fence(cursor, resource, int(token))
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
