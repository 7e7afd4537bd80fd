"""Asks the server whether a session still holds its locks."""

import asyncio

from ._calls import Rank
from ._claim import Tokens
from ._responses import VALIDATE
from ._transport import Transport


async def holds_all(transport: Transport, cluster: str | None, tokens: Tokens) -> bool:
    """Report whether all locks are held. A stalled response must not hide another lock's loss."""

    async def holds(name: str) -> bool:
        request = {"lock_key": name, "fencing_token": tokens[name]}
        return bool((await transport.fetch(VALIDATE, request, Rank.RELEASE, cluster))["valid"])

    if len(tokens) == 1:
        return await holds(*tokens)
    with transport.engine.spawning(map(holds, tokens)) as tasks:
        for task in asyncio.as_completed(tasks):
            if not await task:
                return False
    return True
