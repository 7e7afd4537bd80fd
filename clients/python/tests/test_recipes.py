"""The programs in examples/schedulers, with Debian's APScheduler and Celery.

They run with their own schedules. The test sets the wall clock of each host, and shortens the waits.
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
from datetime import datetime
from pathlib import Path

import pytest
from conftest import eventually, free_address

import latchkey
from latchkey._responses import ACQUIRE

EXAMPLES = Path(__file__).parents[3] / "examples" / "schedulers"
PYTHON = "/usr/bin/python3", Path(__file__).with_name("fake_clock.py")
CELERY = "celery", "-A", "tasks"
ZONES = "America/Los_Angeles", "Asia/Kathmandu", "UTC"

MINUTE, DAY = 60, 86400
# 03:00 in Berlin, on the last day before and on the first day of daylight saving time.
WINTER = datetime.fromisoformat("20270327T020000Z").timestamp()
SUMMER = datetime.fromisoformat("20270328T010000Z").timestamp()
# A scheduler whose clock stands just before a tick keeps reading that clock.
MOMENT = 0.1

OUTAGE = 503, {"error": "latchkey: no quorum"}
SLEEPING = "Next wakeup is due|beat: Waking up"
FINISHED = r"executed successfully|tasks.claim\S+ succeeded"
REPORTED = r"report for .* with token \d+"


class Host:
    def __init__(self, stem):
        self.log, self.clock = stem.with_suffix(".log"), stem.with_suffix(".clock")
        self.process = None

    def set_clock(self, now):
        draft = self.clock.with_suffix(".new")
        draft.write_text(str(now))
        draft.replace(self.clock)

    def count(self, pattern):
        return len(re.findall(pattern, self.log.read_text()))

    def expect(self, pattern, count=1):
        eventually(lambda: self.count(pattern) >= count or self.process.poll() is not None)
        assert self.count(pattern) >= count

    def reach(self, now):
        self.expect(SLEEPING)
        self.set_clock(now)

    def kill(self):
        if self.process.returncode is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class Hosts:
    def __init__(self, directory, address, name):
        self.directory, self.all = directory, []
        self.environment = os.environ | {
            "PYTHONPATH": str(Path(latchkey.__file__).parents[1]),
            "PYTHONUNBUFFERED": "1",
        }
        self.replacements = {
            '"localhost:2379"': f'"{address}", request_timeout=3',
            r'"cron/\w+': f'"{name}',
            "timeout=30": "timeout=0",
        }

    def save(self, file):
        program = (EXAMPLES / file).read_text()
        for pattern, replacement in self.replacements.items():
            program = re.sub(pattern, replacement, program)
        (self.directory / file).write_text(program)

    def start(self, *command, now=None):
        """With `now`, the command is a Python module that runs at that time."""
        host = Host(self.directory / str(len(self.all)))
        if now is not None:
            host.set_clock(now)
            command = *PYTHON, host.clock, *command
        environment = self.environment | {"TZ": ZONES[len(self.all) % len(ZONES)]}
        with host.log.open("w") as log:
            host.process = subprocess.Popen(
                command, cwd=self.directory, env=environment, stdout=log, stderr=log, process_group=0
            )
        self.all.append(host)
        return host

    def scheduler(self, tick=WINTER):
        return self.start("apscheduler_job", now=tick - MOMENT)

    def beat(self, state, now=WINTER - MOMENT):
        flags = f"--schedule={state}", "--max-interval=1", "--loglevel=debug"
        return self.start(*CELERY, "beat", *flags, now=now)

    def worker(self, now):
        flags = "--pool=prefork", "--concurrency=2", "--without-mingle", "--loglevel=info"
        return self.start(*CELERY, "worker", *flags, now=now)


@pytest.fixture
def hosts(tmp_path, endpoint, name):
    hosts = Hosts(tmp_path, endpoint.address, name)
    yield hosts
    for host in reversed(hosts.all):
        host.kill()
        print(host.log.read_text())


@pytest.fixture
def broker(hosts):
    host, port = free_address().split(":")
    hosts.start("redis-server", "--bind", host, "--port", port, "--save", "")
    hosts.environment["CELERY_BROKER_URL"] = f"redis://{host}:{port}"

    def listens():
        with contextlib.suppress(OSError), socket.create_connection((host, port)):
            return True

    eventually(listens)


@pytest.mark.parametrize(("tick", "suffix"), [(WINTER, "@20270327T020000Z"), (SUMMER, "@20270328T010000Z")])
def test_apscheduler_runs_a_tick_once(hosts, server, name, tick, suffix):
    hosts.save("apscheduler_job.py")
    ahead, behind = hosts.scheduler(tick), hosts.scheduler(tick)
    ahead.reach(tick + 45)
    ahead.expect(FINISHED)
    ahead.kill()
    behind.reach(tick)
    behind.expect(FINISHED)
    assert (ahead.count(REPORTED), behind.count(REPORTED)) == (1, 0)
    assert server.queue(name + suffix)["minimum_hold"]


def test_apscheduler_logs_each_run_that_it_cannot_start(hosts, endpoint, client, name):
    hosts.save("apscheduler_job.py")
    overlapping, missing, paused, isolated = (hosts.scheduler(SUMMER + day * DAY) for day in range(4))
    with client.lock(name):
        overlapping.reach(SUMMER)
        overlapping.expect("NotAcquired")

    missing.reach(SUMMER + DAY + 5 * MINUTE)
    missing.expect("was missed by")

    endpoint.responses[ACQUIRE] = lambda _: paused.set_clock(SUMMER + 2 * DAY + 31 * MINUTE)
    paused.reach(SUMMER + 2 * DAY)
    paused.expect("TimeoutError: .* too late")

    endpoint.responses[ACQUIRE] = OUTAGE
    isolated.reach(SUMMER + 3 * DAY)
    isolated.expect("Unavailable")
    assert not any(host.count(f"{REPORTED}|{FINISHED}") for host in hosts.all)


FAIL_ONCE = """
client.holders("a")  # the pool forks with a running background thread

def print(text, original=print):
    if not report.request.retries:
        raise ConnectionError
    original(text)
"""


def test_celery_runs_a_tick_once_or_fails(hosts, broker, endpoint, server, client, name):
    hosts.save("tasks.py")
    with (hosts.directory / "tasks.py").open("a") as file:
        file.write(FAIL_ONCE)
    first, second, worker = hosts.beat("first"), hosts.beat("second"), hosts.worker(WINTER - 20 * MINUTE)

    # The worker's clock is behind the first beat's, and later ahead of the second's.
    first.reach(WINTER)
    worker.expect("Retry in")
    worker.set_clock(WINTER + 20 * MINUTE)
    worker.expect("report for 20270327T020000Z with token")
    second.reach(WINTER + 2 * MINUTE)
    worker.expect(FINISHED, 2)

    # A beat restarts after a tick, on the day when the offset changes.
    second.process.terminate()
    second.process.wait()
    worker.set_clock(SUMMER + 20 * MINUTE)
    hosts.beat("second", now=SUMMER + 10 * MINUTE)
    worker.expect("Retry in", 2)
    worker.set_clock(SUMMER + 21 * MINUTE)
    worker.expect("report for 20270328T010000Z with token")
    eventually(lambda: not server.tokens(name))

    with client.lock(name):
        first.reach(SUMMER + DAY)
        worker.expect("NotAcquired: lock")

    worker.set_clock(SUMMER + 2 * DAY + 31 * MINUTE)
    first.reach(SUMMER + 2 * DAY)
    worker.expect("TimeoutError: .* too late")

    endpoint.responses[ACQUIRE] = OUTAGE
    first.reach(SUMMER + 3 * DAY)
    worker.expect("Unavailable: no endpoint")
    assert worker.count(REPORTED) == 2
