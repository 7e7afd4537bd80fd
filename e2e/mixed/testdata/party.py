"""Runs the Python client for python_test.go: a JSON command per input line, a JSON result per output line."""

import json
import sys
import time

import latchkey
from latchkey import _transport

_transport.spread = list  # the test chooses the order of the endpoints

client = latchkey.Client(sys.argv[1:])
grant = None
print("{}", flush=True)
for line in sys.stdin:
    command = json.loads(line)
    result = {}
    try:
        if command["do"] == "acquire":
            grant = client.acquire(command["name"], **command["options"])
        elif command["do"] == "release":
            grant.release()
        # The time is read first, so a delay can only make the lease look shorter.
        now = time.time()
        result = {"token": grant.token, "until_ms": int((now + grant.remaining) * 1000), "held": grant.held}
        if command["do"] == "check":
            grant.check()
    except latchkey.Error as error:
        result = {"error": type(error).__name__, "message": str(error)}
    print(json.dumps(result), flush=True)
client.close()
