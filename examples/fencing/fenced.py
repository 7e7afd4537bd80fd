"""Updates a PostgreSQL row under a lock, and checks the fencing token in the same transaction.

The variable DSN names the database. docs/develop/fencing.md has the tables and the commands.
"""

import os
import sys

import psycopg

import latchkey

with latchkey.Client("127.0.0.1:2379") as client:
    try:
        with client.lock("accounts/7") as grant:
            print("writing with token", grant.token)
            # psycopg commits at the end of this block, or rolls back after an exception.
            with psycopg.connect(os.environ["DSN"]) as connection, connection.cursor() as cursor:
                latchkey.check_fence(cursor, "accounts/7", grant.token)
                cursor.execute("UPDATE account SET owner = %s WHERE id = 7", ["bob"])
    except latchkey.StaleToken:
        sys.exit("a later holder has written, so this write was rolled back")
