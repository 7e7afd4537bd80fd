"""The background thread's timers, in virtual time."""

import asyncio
import math
from unittest import mock

import pytest
from test_policy import VirtualTime

from latchkey._timers import Alarm, Timeout, Timers


@pytest.fixture
def timers():
    time = VirtualTime()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(time)) as runner:
        runner.get_loop().time = lambda: time.now
        yield Timers(runner.get_loop())


def test_alarm_rings_once_at_its_last_time(timers):
    rung = []
    alarms = {
        name: Alarm(timers, lambda name=name: rung.append((name, round(timers.loop.time()))))
        for name in ("kept", "earlier", "later", "stopped", "moved late", "stopped late")
    }
    for alarm in alarms.values():
        alarm.set(5)
    alarms["earlier"].set(1)
    alarms["later"].set(7)
    alarms["stopped"].set(math.inf)
    timers.loop.run_until_complete(asyncio.sleep(2))
    alarms["moved late"].set(3)
    alarms["stopped late"].set(math.inf)
    timers.loop.run_until_complete(asyncio.sleep(10))
    assert rung == [("earlier", 1), ("moved late", 3), ("kept", 5), ("later", 7)]


def test_stopped_alarms_share_one_timer(timers):
    with mock.patch.object(timers.loop, "call_at", wraps=timers.loop.call_at) as call_at:
        for at in range(1, 100):
            alarm = Alarm(timers, pytest.fail)
            alarm.set(at)
            alarm.set(math.inf)
    assert call_at.call_count == 1
    timers.loop.run_until_complete(asyncio.sleep(100))


@pytest.mark.parametrize(
    ("outer", "inner", "cancel", "outcome"),
    [
        (9, 9, 9, "finished"),
        (9, 1, 9, "inner"),
        (1, 9, 9, "outer"),
        (1, 1, 9, "outer"),
        (9, 9, 1, "cancelled"),
    ],
)
def test_timeout(timers, outer, inner, cancel, outcome):
    async def run():
        timers.loop.call_later(cancel, asyncio.current_task().cancel)
        try:
            with Timeout(timers, outer):
                try:
                    with Timeout(timers, inner):
                        return await asyncio.sleep(5, "finished")
                except TimeoutError:
                    return "inner"
        except TimeoutError:
            return "outer"
        except asyncio.CancelledError:
            return "cancelled"

    assert timers.loop.run_until_complete(run()) == outcome
