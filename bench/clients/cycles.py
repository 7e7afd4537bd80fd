"""Runs lock cycles in a closed loop, and prints CYCLES SECONDS CPU_SECONDS.

The arguments are ENDPOINTS WORK CALLERS SECONDS. Each caller is a thread. WORK is one of:

  lock       `with client.lock` on distinct names
  contended  the same, with all callers on one name
  lead       a term as the leader, whose function returns at once
  rival      python-etcd3's lock on distinct names, at the first endpoint
"""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

TTL = 60
WARMUP = 1.0

# Takes and releases the lock of a name.
Cycle = Callable[[str], None]


def latchkey_cycle(endpoints: str, work: str) -> Cycle:
    import latchkey

    client = latchkey.Client(endpoints)

    def lock(name: str) -> None:
        with client.lock(name, ttl=TTL):
            pass

    def contended(_: str) -> None:
        lock("/locks/000/contended")

    def lead(name: str) -> None:
        client.lead(name, lambda _: None, ttl=TTL)

    return {"lock": lock, "contended": contended, "lead": lead}[work]


def rival_cycle(endpoints: str) -> Cycle:
    import etcd3

    host, _, port = endpoints.split(",")[0].removeprefix("http://").rpartition(":")
    client = etcd3.client(host, int(port))

    def lock(name: str) -> None:
        with client.lock(name, ttl=TTL):
            pass

    return lock


def run(cycle: Cycle, callers: int, seconds: float) -> int:
    """Return the number of cycles."""
    end = time.monotonic() + seconds

    def call(caller: int) -> int:
        count = 0
        while time.monotonic() < end:
            cycle(f"/locks/{(caller * 37 + count) % 256:03d}/python-{caller}")
            count += 1
        return count

    with ThreadPoolExecutor(callers) as pool:
        return sum(pool.map(call, range(callers)))


def main() -> None:
    if len(sys.argv) != 5 or sys.argv[2] not in ("lock", "contended", "lead", "rival"):
        sys.exit("usage: cycles.py ENDPOINTS lock|contended|lead|rival CALLERS SECONDS")
    endpoints, work, callers, seconds = sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
    cycle = rival_cycle(endpoints) if work == "rival" else latchkey_cycle(endpoints, work)
    run(cycle, callers, WARMUP)
    began, used = time.monotonic(), time.process_time()
    cycles = run(cycle, callers, seconds)
    print(cycles, f"{time.monotonic() - began:.3f}", f"{time.process_time() - used:.3f}")


if __name__ == "__main__":
    main()
