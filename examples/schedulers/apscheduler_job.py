"""Runs a report daily at 03:00 in Berlin on one of several machines, with APScheduler.

It follows the pattern in docs/develop/jobs.md. Install the client, and run this on every machine:

    pip install 'apscheduler<4'
    python apscheduler_job.py

To see a run within a minute, change the crontab to "* * * * *". APScheduler logs an exception if a run is
late, overlaps the previous one or cannot reach the cluster.
"""

from datetime import UTC, datetime, timedelta

from apscheduler.schedulers.blocking import BlockingScheduler
from apscheduler.triggers.cron import CronTrigger

import latchkey

client = latchkey.Client("localhost:2379")
# Avoid a time that daylight saving skips, such as 02:30 in Berlin. That run fails as too late.
trigger = CronTrigger.from_crontab("0 3 * * *", timezone="Europe/Berlin")


def claim() -> None:
    """Locks the tick, so that other machines skip this run."""
    # APScheduler does not pass the scheduled time, but starts a run within misfire_grace_time of it.
    now = datetime.now(UTC)
    tick = trigger.get_next_fire_time(None, now - timedelta(seconds=59)).astimezone(UTC)
    if tick > now:
        raise TimeoutError("the report is too late to determine its tick")

    @client.skip_if_busy(f"cron/report@{tick:%Y%m%dT%H%M%SZ}", hold_at_least=3600)
    def run() -> None:
        if datetime.now(UTC) - tick > timedelta(minutes=30):
            raise TimeoutError(f"the report for {tick} is too late")
        report(tick)

    run()


@client.lock("cron/report", timeout=30)
def report(tick: datetime) -> None:
    """The job. To retry a failed run, call this again, because `claim` would skip the tick."""
    print(f"report for {tick} with token {latchkey.current_grant().token}")


scheduler = BlockingScheduler()
scheduler.add_job(claim, trigger, misfire_grace_time=50, coalesce=False)
scheduler.start()
