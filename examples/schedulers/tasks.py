"""Runs a report daily at 03:00 in Berlin once, with Celery's beat on several machines.

It follows the pattern in docs/develop/jobs.md. Install the client, and run:

    pip install 'celery[redis]'
    export CELERY_BROKER_URL=redis://localhost:6379
    celery -A tasks beat &
    celery -A tasks worker

A run that is late, overlaps the previous one or cannot reach the cluster appears as a failed task.
If beat has missed several ticks while it was down, it sends a task only for the last one.
"""

from datetime import UTC, datetime, timedelta

from celery import Celery
from celery.beat import BeatLazyFunc
from celery.schedules import crontab

import latchkey

client = latchkey.Client("localhost:2379")  # the processes of a prefork worker can share it
app = Celery("tasks")
# Celery drops an hour of ticks when daylight saving ends, so schedule frequent tasks in UTC.
app.conf.timezone = "Europe/Berlin"


def last_tick(cron: crontab) -> str:
    """Returns the scheduled time, which beat does not pass."""
    tick = datetime.now(UTC).replace(second=0)
    while True:
        local = tick.astimezone(app.timezone)
        if (
            local.minute in cron.minute
            and local.hour in cron.hour
            and local.isoweekday() % 7 in cron.day_of_week
            and local.day in cron.day_of_month
            and local.month in cron.month_of_year
        ):
            return f"{tick:%Y%m%dT%H%M%SZ}"
        tick -= timedelta(minutes=1)


@app.task
def claim(tick: str) -> None:
    """Every beat sends this task. Only the worker that locks the tick sends `report`.

    Keep its wait in the broker's queue, plus the difference between the machines' clocks, below 30 minutes.
    """

    @client.skip_if_busy(f"cron/report@{tick}", hold_at_least=3600)
    def send() -> None:
        if datetime.now(UTC) - datetime.fromisoformat(tick) > timedelta(minutes=30):
            raise TimeoutError(f"the report for {tick} is too late")
        report.delay(tick)

    send()


@app.task(autoretry_for=[ConnectionError, latchkey.Unavailable], retry_backoff=True)
@client.lock("cron/report", timeout=30)
def report(tick: str) -> None:
    """The job. It is a separate task, so that Celery can retry it without claiming the tick again."""
    print(f"report for {tick} with token {latchkey.current_grant().token}")


# Avoid a time that daylight saving skips, such as 02:30 in Berlin. That run fails as too late.
daily = crontab(hour=3, minute=0)
app.conf.beat_schedule = {
    "report": {"task": "tasks.claim", "schedule": daily, "args": [BeatLazyFunc(last_tick, daily)]}
}
