"""The Python worker of the contract suite: worker.py MODE ENDPOINTS NAME TTL_SECONDS ID.

It prints one line per event, and reads one command per line.
"""

import os
import queue
import signal
import sys
import threading

import latchkey

mode, endpoints, name, ttl, identity = sys.argv[1:]
client = latchkey.Client(endpoints)
started = threading.Event()
input_ended = threading.Event()
exits: queue.SimpleQueue[str] = queue.SimpleQueue()  # the reasons to leave the block
leaving = threading.Event()  # set once the end of the grant is the worker's own doing


class Thrown(Exception):
    pass


def say(line: str) -> None:
    os.write(1, line.replace("\n", " ").encode() + b"\n")


def close() -> None:
    leaving.set()
    client.close()
    exits.put("close")


def read_commands() -> None:
    for line in sys.stdin:
        match line.strip():
            case "start":
                started.set()
            case "cancel":
                leaving.set()
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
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
        say("lost")
        exits.put("lost")


def lock() -> None:
    grant = None
    try:
        with client.lock(name, ttl=float(ttl), client_id=identity) as grant:
            say(f"acquired {grant.token}")
            threading.Thread(target=report_loss, args=(grant,), daemon=True).start()
            command = exits.get()
            leaving.set()
            if command == "throw":
                raise Thrown
    except latchkey.Error as error:
        if grant is None:
            raise
        print(error, file=sys.stderr)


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


def main() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a parent may have ignored it
    threading.Thread(target=read_commands, daemon=True).start()
    try:
        say("ready")
        started.wait()
        {"lock": lock, "lead": lead}[mode]()
    except (Thrown, KeyboardInterrupt):
        pass
    except latchkey.Error as error:
        say(f"error {type(error).__name__}: {error}")
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    say("done")
    input_ended.wait()


main()
