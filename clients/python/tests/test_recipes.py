"""The scheduler recipes, with Debian's APScheduler and Celery. A tick is two seconds."""

import contextlib
import os
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from conftest import eventually, free_address

import latchkey

PAGE = Path(__file__).parents[3] / "docs" / "recipes.md"
PYTHON = "/usr/bin/python3"
CELERY = PYTHON, "-m", "celery", "-A", "tasks"


class Hosts:
    def __init__(self, directory, server, name):
        self.directory, self.logs = directory, {}
        self.environment = os.environ | {
            "PYTHONPATH": str(Path(latchkey.__file__).parents[1]),
            "PYTHONUNBUFFERED": "1",
        }
        self.replacements = {
            "localhost:2379": server.address,
            r'"(cron|leader)/\w+"': rf'"{name}-\1"',
            "=MINIMUM": "=MINIMUM, ttl=3",
            "600, 300, 60": "2, 1.2, 1",
            r'crontab\(minute="\*/10"\)': "0.25",  # crontab has no seconds; this sends late tasks too
            r'minute="\*/10"': 'second="*/2"',
        }

    def save(self, block, file):
        (program,) = re.findall(rf"(?ms)^```python {block}\n(.*?)^```", PAGE.read_text())
        for pattern, replacement in self.replacements.items():
            program = re.sub(pattern, replacement, program)
        (self.directory / file).write_text(program)

    def start(self, *command):
        path = self.directory / f"{len(self.logs)}.log"
        with path.open("w") as log:
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.environment, stdout=log, stderr=log, process_group=0
            )
        self.logs[process] = path
        return process

    def find(self, pattern):
        """Returns (match, process) for the output of all processes."""
        return [
            (match, one) for one, log in self.logs.items() for match in re.findall(pattern, log.read_text())
        ]

    def kill(self, process):
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@pytest.fixture
def hosts(tmp_path, server, name):
    hosts = Hosts(tmp_path, server, name)
    yield hosts
    failures = hosts.find("Traceback")
    for process, log in hosts.logs.items():
        hosts.kill(process)
        print(log.read_text())
    assert not failures


@pytest.fixture
def broker(hosts):
    host, port = free_address().split(":")
    hosts.start("redis-server", "--bind", host, "--port", port, "--save", "")
    hosts.environment["CELERY_BROKER_URL"] = f"redis://{host}:{port}"

    def listens():
        with contextlib.suppress(OSError), socket.create_connection((host, port)):
            return True

    eventually(listens)


def check_one_run_per_tick(hosts):
    def await_runs(count):
        return eventually(lambda: len(runs := hosts.find(r"report for tick (\d+)")) >= count and runs)

    runs = await_runs(2)
    hosts.kill(runs[-1][1])
    ticks = [tick for tick, _ in await_runs(len(runs) + 1)]
    assert len(ticks) == len(set(ticks))


def check_only_the_leader_runs(hosts, server, election, pattern, stop):
    def active():
        return {process for _, process in hosts.find(pattern)}

    server.await_waiters(election, 2)
    count = len(hosts.find(pattern))
    eventually(lambda: len(hosts.find(pattern)) >= count + 2)
    (leader,) = active()
    stop(leader)
    assert len(eventually(lambda: active() - {leader})) == 1


def test_apscheduler_job_runs_once(hosts):
    hosts.save("apscheduler-once", "main.py")
    for _ in range(3):
        hosts.start(PYTHON, "main.py")
    check_one_run_per_tick(hosts)


def test_apscheduler_runs_on_the_leader(hosts, server, name):
    def depose(_):
        server.force_release(election, *server.tokens(election))

    election = name + "-leader"
    hosts.save("apscheduler-leader", "main.py")
    for _ in range(3):
        hosts.start(PYTHON, "main.py")
    check_only_the_leader_runs(hosts, server, election, r"report with token \d+", depose)


def test_celery_task_runs_once(hosts, broker):
    hosts.save("celery-once", "tasks.py")
    with (hosts.directory / "tasks.py").open("a") as file:
        file.write('client.holders("a")  # the pool forks with a running background thread\n')
    for i in range(2):
        hosts.start(*CELERY, "beat", f"--schedule=beat{i}")
        hosts.start(
            *CELERY, "worker", "--pool=prefork", "--concurrency=2", f"--hostname=w{i}", "--without-mingle"
        )
    check_one_run_per_tick(hosts)


def test_celery_beat_runs_on_the_leader(hosts, broker, server, name):
    hosts.save("celery-once", "tasks.py")
    hosts.save("celery-leader", "leader.py")
    for i in range(3):
        hosts.start(
            *CELERY, "beat", "--scheduler=leader:LeaderScheduler", f"--schedule=beat{i}", "--loglevel=info"
        )
    check_only_the_leader_runs(
        hosts, server, name + "-leader", "Sending due task", subprocess.Popen.terminate
    )
