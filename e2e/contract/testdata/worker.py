"""The Python worker of the contract suite: worker.py MODE ENDPOINTS NAME TTL_SECONDS ID [OPTION=VALUE...].

It prints one line per event, and reads one command per line.
"""

import asyncio
import contextlib
import gc
import os
import queue
import signal
import ssl
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import latchkey
from latchkey import _transport

_transport.spread = list  # the test chooses the order of the endpoints

mode, endpoints, name, ttl, identity = sys.argv[1:6]
options = dict(option.split("=", 1) for option in sys.argv[6:])
tls = ssl.create_default_context(cafile=options["ca"]) if "ca" in options else None
started = threading.Event()
input_ended = threading.Event()
exits: queue.SimpleQueue[str] = queue.SimpleQueue()  # the reasons to leave the block
leaving = threading.Event()  # set once the end of the grant is the worker's own doing


class Thrown(Exception):
    pass


def say(line: str) -> None:
    os.write(1, line.replace("\n", " ").encode() + b"\n")


class Printer(latchkey.Listener):
    def acquired(self, name: str, waited: float) -> None:
        self.report(f"acquired {name} {waited * 1000:.0f}")

    def acquire_failed(self, name: str, waited: float, error: latchkey.Error) -> None:
        self.report(f"acquire_failed {name} {waited * 1000:.0f}")

    def released(self, name: str, held: float) -> None:
        self.report(f"released {name} {held * 1000:.0f}")

    def lost(self, name: str, held: float, error: latchkey.LockLost) -> None:
        self.report(f"lost {name} {held * 1000:.0f} {error.cause}")

    def renewal_failed(self, error: latchkey.Error) -> None:
        self.report("renewal_failed")

    def failover(self, endpoint: str) -> None:
        self.report(f"failover {endpoint}")

    def report(self, event: str) -> None:
        if options["listener"] == "block":
            threading.Event().wait()
        say("event " + event)
        if options["listener"] == "throw":
            raise Thrown


def read_credentials() -> tuple[str, str]:
    user, _, password = Path(options["credentials"]).read_text().partition(":")
    return user, password


def seconds(option: str) -> float | None:
    return int(options[option]) / 1000 if option in options else None


def connect() -> latchkey.Client:
    return latchkey.Client(
        endpoints,
        tls=tls,
        credentials=read_credentials if "credentials" in options else None,
        listener=Printer() if "listener" in options else None,
        request_timeout=seconds("wait_ms") if mode == "claim" else 10,
    )


client = connect()


def close() -> None:
    leaving.set()
    with contextlib.suppress(latchkey.Error):
        client.close()
    exits.put("close")


def close_and_report() -> None:
    say("closed" if client.close() else "close_failed")


def in_background(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def read_commands() -> None:
    for line in sys.stdin:
        match line.strip():
            case "start":
                started.set()
            case "cancel":
                leaving.set()
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            case "close" if mode == "work":
                in_background(close_and_report)
            case "close":
                close()
            case command:
                exits.put(command)
    close()
    started.set()
    input_ended.set()


def report_loss(grant: latchkey.Grant) -> None:
    grant.wait_lost()
    if not leaving.is_set():
        try:
            grant.check()
        except latchkey.LockLost as error:
            say("lost hold_limit" if isinstance(error, latchkey.HoldLimitReached) else "lost")
    exits.put("lost")


def lock() -> None:
    for _ in range(int(options.get("attempts", 1))):
        try:
            return hold()
        except latchkey.NotAcquired:
            say("timeout")


def hold() -> None:
    grant = None
    try:
        with client.lock(
            [name, options["also"]] if "also" in options else name,
            ttl=float(ttl),
            client_id=identity,
            timeout=seconds("wait_ms"),
            hold_at_least=seconds("hold_at_least_ms") or 0,
            hold_at_most=seconds("hold_at_most_ms"),
        ) as grant:
            say(f"acquired {grant.tokens[name]}")
            in_background(report_loss, grant)
            command = exits.get()
            leaving.set()
            if command == "throw":
                raise Thrown
        if command == "exit":
            client.close()
            os._exit(0)
    except latchkey.Error as error:
        if grant is None:
            raise
        print(error, file=sys.stderr)


def nested() -> None:
    try:
        with client.lock(name, ttl=float(ttl), timeout=seconds("wait_ms")):
            say("ran")
            with client.lock(options["also"], ttl=float(ttl), timeout=0):
                pass
    except latchkey.NotAcquired as error:
        say(f"not_acquired {error}")


def lead() -> None:
    def work(grant: latchkey.Grant) -> None:
        try:
            say(f"leading {grant.token}")
            while not grant.wait_lost(0.01):
                if not exits.empty() and exits.get() == "release":
                    return
        except KeyboardInterrupt:  # a thread's cancellation signal
            say("stopped")
            raise
        say("stopped")

    client.lead(name, work, value=identity, ttl=float(ttl))


def elect() -> None:
    def changed(token: int | None) -> None:
        say(f"leading {token}" if token else "stopped")

    with client.elect(name, identity, ttl=float(ttl), on_change=changed) as candidate:
        while candidate.error is None:
            with contextlib.suppress(queue.Empty):
                match exits.get(timeout=0.1):
                    case "ask":
                        say(f"token {candidate.token or 0}")
                    case "step_down":
                        candidate.step_down()
                    case _:
                        return
        raise candidate.error


def schedule() -> None:
    period, late, least = (seconds(option) or 0 for option in ("period_ms", "late_ms", "hold_at_least_ms"))

    def now() -> float:
        return time.time() + (seconds("skew_ms") or 0)

    def run() -> None:
        while True:
            tick = int(now() // period) + 1
            time.sleep(max(0, tick * period - now()))
            with (
                contextlib.suppress(latchkey.Error),
                client.lock(name, ttl=float(ttl), timeout=0, hold_at_least=least) as grant,
            ):
                if now() - tick * period <= late:
                    say(f"ran {tick} {grant.token}")
                    time.sleep(0.1)

    in_background(run)
    exits.get()
    client.close()
    os._exit(0)


def hold_in_form(function: Callable[[latchkey.Grant], None]) -> None:
    """Run a function once, in the form block, grant or lead."""
    bounds = {"ttl": float(ttl), "hold_at_most": seconds("hold_at_most_ms")}
    with contextlib.suppress(latchkey.Error):
        if options["form"] == "block":
            with client.lock(name, **bounds) as grant:
                function(grant)
        elif options["form"] == "lead":
            client.lead(name, function, value=identity, ttl=float(ttl))
        else:
            grant = client.acquire(name, **bounds)
            try:
                function(grant)
            finally:
                grant.release()


def work() -> None:
    def report_stop(grant: latchkey.Grant) -> None:
        grant.wait_lost()
        if not leaving.is_set():
            say("stopping")

    def until_release(grant: latchkey.Grant) -> None:
        say(f"acquired {grant.token}")
        in_background(report_stop, grant)
        while exits.get() == "close_inside":
            close_and_report()
        leaving.set()

    if options["form"] == "elect":
        work_as_candidate()
    elif options["form"] == "orphan":
        in_background(lambda: say(f"acquired {client.acquire(name, ttl=float(ttl)).token}")).join()
        gc.collect()
        exits.get()
    else:
        hold_in_form(until_release)


def work_as_candidate() -> None:
    def changed(token: int | None) -> None:
        say(f"acquired {token}" if token else "stopping")
        if token is None:
            leaving.wait()

    def step_down() -> None:
        with contextlib.suppress(latchkey.Error):
            candidate.step_down()

    candidate = client.elect(name, identity, ttl=float(ttl), on_change=changed)
    while exits.get() == "step_down":
        in_background(step_down)
    leaving.set()


def serve() -> None:
    def record(line: str) -> None:
        with open(options["journal"], "a") as journal:
            journal.write(line + "\n")

    def piece(_grant: latchkey.Grant) -> None:
        record("begin")
        say("working")
        time.sleep(seconds("work_ms") or 0)
        record("end")

    def repeat() -> None:
        while not leaving.is_set():
            hold_in_form(piece)

    signal.signal(signal.SIGTERM, lambda *_: close())
    worker = in_background(repeat)
    while worker.is_alive():
        worker.join(0.1)  # a signal that another thread receives does not end this wait
    sys.exit()


def claim() -> None:
    least = seconds("hold_at_least_ms")
    while exits.get() == "try":
        try:
            with client.lock(name, ttl=float(ttl), timeout=0, hold_at_least=least) as grant:
                pass
            say(f"ran {grant.token}")
        except latchkey.NotAcquired:
            say("skipped")
        except latchkey.Error as error:
            say(f"error {type(error).__name__}: {error}")


def reuse() -> None:
    while (command := exits.get()).startswith("lock"):
        try:
            with client.lock(name + command.removeprefix("lock").strip(), ttl=float(ttl)) as grant:
                say(f"acquired {grant.token}")
                if exits.get() != "release":
                    return
            say("released")
        except latchkey.Error as error:
            say(f"error {type(error).__name__}: {error}")


def fleet() -> None:
    clients, period = int(options["clients"]), int(options["period_ms"]) / 1000
    began = time.monotonic()

    def service(i: int) -> None:
        time.sleep(float(ttl) / 4 * i / clients)
        try:
            own = connect()
            grant = own.acquire(f"{name}/hold-{i}", ttl=float(ttl))
            say(f"acquired {grant.token}")
            in_background(report_loss, grant)
            due = began + period * i / clients
            while not input_ended.wait(due - time.monotonic()):
                own.acquire(f"{name}/cycle-{i}", ttl=float(ttl)).release()
                say(f"cycled {i}")
                due += period
        except latchkey.Error as error:
            say(f"error {type(error).__name__}: {error}")

    for i in range(clients):
        in_background(service, i)
    input_ended.wait()


async def burst() -> None:
    own = latchkey.AsyncClient(endpoints, tls=tls)
    grants = 0

    async def try_lock(i: int) -> None:
        nonlocal grants
        try:
            grant = await own.acquire(f"{name}/burst-{i}", ttl=int(options["burst_ttl_ms"]) / 1000, timeout=0)
            grants += 1
            await grant.release()
        except latchkey.Error as error:
            print(error, file=sys.stderr)

    try:
        async with own.lock(f"{name}/hold-0", ttl=float(ttl)) as held:
            say(f"acquired {held.token}")
            await asyncio.to_thread(exits.get)
            await asyncio.gather(*map(try_lock, range(int(options["locks"]))))
            say(f"granted {grants}")
            await asyncio.to_thread(input_ended.wait)
    except latchkey.LockLost:
        say("lost")


def main() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a parent may have ignored it
    in_background(read_commands)
    try:
        say("ready")
        started.wait()
        modes = {"lock": lock, "lead": lead, "elect": elect, "schedule": schedule, "fleet": fleet}
        modes |= {"work": work, "service": serve, "claim": claim, "burst": lambda: asyncio.run(burst())}
        modes |= {"nested": nested, "reuse": reuse}
        modes[mode]()
    except (Thrown, KeyboardInterrupt):
        pass
    except latchkey.Error as error:
        say(f"error {type(error).__name__}: {error}")
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    say("done")
    input_ended.wait()


main()
