"""Works while it leads the election "scheduler", and resigns at Ctrl-C or SIGTERM.

Start a node, install the client, and run this in several terminals, each with another name:

    python leader.py host-1
"""

import signal
import sys

import latchkey


def work(grant: latchkey.Grant) -> None:
    """Must return when the leadership is lost. `lead` then campaigns again."""
    while not grant.wait_lost(timeout=1):
        print("leading with token", grant.token, flush=True)


# Without this handler, the next leader would have to wait for the lease to expire.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with latchkey.Client("127.0.0.1:2379") as client:
    client.lead("scheduler", work, value=sys.argv[1], ttl=10)
