"""Watches the keys of an election for its observers, through etcd's JSON gateway."""

import asyncio
import base64
import contextlib

from ._lifetime import clock
from ._pacing import earlier, later
from ._responses import WATCH, Json
from ._transport import Transport

# Seconds between two reads if a watch does not work. nginx, for one, buffers its events by default.
POLL_INTERVAL = 1.0
# Seconds for which a watch is trusted. Its connection can die silently.
WATCH_INTERVAL = 4.0


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def all_keys(name: str) -> Json:
    """Return the range of all keys under `name/`."""
    return {"key": encode(name + "/"), "range_end": encode(name + "0")}


async def await_change(transport: Transport, keys: Json, read: Json) -> None:
    """Return when the keys may have changed after a read, and after a few seconds at the latest."""
    began, patience = clock(), max(POLL_INTERVAL, transport.pacing.patience)
    request = {"create_request": keys | {"start_revision": int(read["header"]["revision"]) + 1}}
    if transport.engine.descriptors.may_block():
        with contextlib.suppress(OSError):  # includes the timeout
            async with (
                asyncio.timeout(patience) as limit,
                transport.stream(WATCH, request) as stream,
            ):
                status, connection = stream
                received = b""
                while status == 200 and (part := await connection.read()) is not None:
                    received = received[-16:] + part
                    if b'"events"' in received:
                        return
                    if b'"canceled"' in received:
                        break
                    if b'"created"' in received:
                        limit.reschedule(transport.engine.loop.time() + earlier(WATCH_INTERVAL))
    await asyncio.sleep(began + later(POLL_INTERVAL) - clock())
