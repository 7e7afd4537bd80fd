"""Threads and blocking waits that also work after gevent or eventlet has patched the standard library."""

import importlib
import sys
import time
from collections.abc import Callable
from typing import Any, Protocol

# Seconds between two checks of a green thread. Polling is eventlet's only way to notice another OS thread.
POLL_INTERVAL = 0.01


def _patched_by(patcher: str, question: str) -> Any:
    if (module := sys.modules.get(patcher)) is None:
        return None
    is_patched = getattr(module, question, None)  # the module may still be loading
    return module if is_patched and any(map(is_patched, ("socket", "thread", "threading"))) else None


def _gevent() -> Any:
    return _patched_by("gevent.monkey", "is_module_patched")


def _eventlet() -> Any:
    return _patched_by("eventlet.patcher", "is_monkey_patched")


def original(module: str, name: str) -> Any:
    """Return the unpatched member of a standard module."""
    if patcher := _gevent():
        return patcher.get_original(module, name)
    if patcher := _eventlet():
        if module == "selectors":  # eventlet's original of it uses the patched select
            return getattr(patcher.inject(module, None, ("select", patcher.original("select"))), name)
        return getattr(patcher.original(module), name)
    return getattr(sys.modules.get(module) or importlib.import_module(module), name)


def start_thread(function: Callable[[], object]) -> None:
    """Start an OS thread that does not keep the process alive. Raise RuntimeError if that is impossible."""
    original("_thread", "start_new_thread")(function, ())


class Sleeper(Protocol):
    """Suspends one thread or greenlet. Any thread may call `wake`, which never blocks, once."""

    def sleep(self, seconds: float) -> None: ...

    def wake(self) -> None: ...


def can_yield() -> bool:
    """Report whether other greenlets can run while the caller waits. A signal handler may run in the hub."""
    if _gevent():
        hub = sys.modules["gevent"].get_hub()
    elif _eventlet():
        hub = importlib.import_module("eventlet.hubs").get_hub().greenlet
    else:
        return False
    return sys.modules["greenlet"].getcurrent() is not hub


def new_sleeper() -> Sleeper:
    """Return a sleeper for the caller, which lets other greenlets run if that is possible."""
    if not can_yield():
        return ThreadSleeper()
    return _GeventSleeper() if _gevent() else _PollingSleeper()


class ThreadSleeper:
    def __init__(self) -> None:
        self._lock = original("_thread", "allocate_lock")()
        self._lock.acquire()

    def sleep(self, seconds: float) -> None:
        self._lock.acquire(True, seconds)

    def wake(self) -> None:
        self._lock.release()


class _GeventSleeper:
    def __init__(self) -> None:
        self._loop = sys.modules["gevent"].get_hub().loop
        self._event = importlib.import_module("gevent.event").Event()

    def sleep(self, seconds: float) -> None:
        self._event.wait(seconds)

    def wake(self) -> None:
        self._loop.run_callback_threadsafe(self._event.set)


class _PollingSleeper:
    def sleep(self, seconds: float) -> None:
        time.sleep(min(seconds, POLL_INTERVAL))

    def wake(self) -> None:
        pass
