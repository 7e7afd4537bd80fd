"""Runs a module with a wall clock that stands at the time in a file: fake_clock.py FILE MODULE [ARG...]."""

import datetime
import logging
import runpy
import sys
import time
from pathlib import Path

clock, real = Path(sys.argv[1]), datetime.datetime


class AnyDatetime(type):
    def __instancecheck__(cls, instance):
        return isinstance(instance, real)


class FakeDatetime(real, metaclass=AnyDatetime):
    @classmethod
    def now(cls, tz=None):
        return cls.fromtimestamp(time.time(), tz)

    @classmethod
    def utcnow(cls):
        return cls.now(datetime.UTC).replace(tzinfo=None)


FakeDatetime.__module__ = FakeDatetime.__qualname__ = "datetime"  # beat pickles its times
datetime.datetime = FakeDatetime
time.time = lambda: float(clock.read_text())

logging.basicConfig()
logging.getLogger("apscheduler").setLevel(logging.DEBUG)
sys.path[0], sys.argv = "", sys.argv[2:]
runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
