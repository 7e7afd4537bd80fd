"""Retries and failover, by the policy in docs/design/clients.md. Only the background thread uses them."""

import asyncio
import enum
import math
from collections.abc import Callable

from ._attempts import Attempt, Attempts, Refused, Send, Sent
from ._connections import Use
from ._engine import Engine
from ._pacing import MAX_PATIENCE, WARY_PATIENCE, Backoff, Lease, Pacing, earlier, later
from ._responses import Response
from ._timers import Alarm
from ._window import Slot, Window

# The calls in flight unless they stall, and likewise the renewals of holders. Waiters get half as many.
MAX_CALLS = 16
# The further renewals of holders beside stalled ones, if the descriptor limit allows so many.
MAX_EXTRA_RENEWALS = 128
# The share of the TTL after which a queued renewal is urgent.
URGENT = 1 / 16
# Seconds after which an unanswered attempt counts as failed. The server times out earlier.
SILENCE = 10.0
# The least seconds by which the old path must trail a probe. After a pause, all paths respond together.
GRACE = 0.1
# The least seconds between a renewal's probes. With less, a fleet turns a stall into a lasting overload.
RENEWAL_PROBE_DELAY = 3.0
# The overdue calls that are repeated if a balancer hides the bad path.
HIDDEN_REPEATS = 4
RESPONSES_PER_PROBE = 10


class Rank(enum.IntEnum):
    """The order of queued calls. The renewals of holders and of waiters have separate queues."""

    HOLDER = enum.auto()
    WAITER = enum.auto()
    RELEASE = enum.auto()
    STEP = enum.auto()  # continues an operation
    INITIAL = enum.auto()  # begins one
    CLEANUP = enum.auto()  # retries a release in the background


class Call:
    """The state of one request. Times are by the loop's clock."""

    slot: Slot

    def __init__(self, engine: Engine, send: Send, rank: Rank, lease: Lease | None) -> None:
        self.send, self.lease, self.began = send, lease, engine.loop.time()
        self.use = Use.VITAL if rank in (Rank.HOLDER, Rank.RELEASE, Rank.CLEANUP) else Use.ANY
        self.attempts, self.backoff, self.jitter = Attempts(engine), Backoff(), later(1)
        self.count = 0  # of all attempts
        self.last = Sent(0, 0.0)
        self.preferred = -1  # the client's endpoint at the last attempt
        self.refused = False
        self.retry_at = self.silent_at = math.inf

    def pace(self, now: float) -> float:
        return self.lease.pace(now - self.began) if self.lease else math.inf

    def patience(self, usual: float) -> float:
        """Return the time after which the last attempt is overdue."""
        return max(usual, RENEWAL_PROBE_DELAY) if self.lease and self.count > 1 else usual


class Calls:
    """Runs a client's calls. `on_move` gets the endpoint of a bad path, and when a better one was tried."""

    def __init__(self, engine: Engine, endpoints: int, on_move: Callable[[int, float], None]) -> None:
        self._engine, self._endpoints, self._on_move = engine, endpoints, on_move
        self._now = engine.loop.time
        self.pacing = Pacing(self._now)
        self.preferred = 0  # the endpoint that gets the first attempt
        self._responded = [-math.inf] * endpoints
        self._active: list[Call] = []
        self._alarm = Alarm(engine.timers, self._probe_on_schedule)
        self._probes = self._prompt_responses = 0
        extra = min(MAX_EXTRA_RENEWALS, engine.descriptors.for_renewals())
        self._windows = dict.fromkeys(Rank, Window(engine.timers, self.pacing, MAX_CALLS, 3 * MAX_CALLS)) | {
            Rank.HOLDER: Window(engine.timers, self.pacing, MAX_CALLS, MAX_CALLS + extra),
            Rank.WAITER: Window(engine.timers, self.pacing, MAX_CALLS // 2, 3 * MAX_CALLS // 2),
        }

    async def run(self, send: Send, rank: Rank, lease: Lease | None, timeout: float = math.inf) -> Response:
        """Return the first definite response. The caller cancels the call after its timeout."""
        call, window, evictions = Call(self._engine, send, rank, lease), self._windows[rank], 0
        urgent_at = call.began + lease.ttl * URGENT if lease else math.inf
        while True:
            call.slot = Slot(call.attempts.wake.set, urgent_at)
            try:
                await window.enter(call.slot, (evictions, rank, urgent_at))
                left = call.began + timeout - self._now()
                if rank is Rank.INITIAL and left < min(4 * self.pacing.latency, timeout / 2):
                    raise TimeoutError  # in a lasting overload, every call would time out in flight
                self._active.append(call)
                try:
                    with call.attempts:
                        if response := await self._take_turn(call):
                            return response
                finally:
                    self._active.remove(call)
                    self._schedule_probe()
            finally:
                window.leave(call.slot)
            pause = earlier(min(2**evictions, MAX_PATIENCE))
            if call.retry_at < math.inf:
                pause = max(pause, call.retry_at - self._now())
            await asyncio.sleep(min(pause, call.pace(self._now())))
            evictions += 1

    @property
    def congested(self) -> bool:
        """Whether a new call would have to wait for its turn."""
        return self._windows[Rank.INITIAL].congested

    @property
    def stalled(self) -> bool:
        """Whether a call has been in flight for longer than the patience."""
        cutoff = self._now() - self.pacing.patience
        return any(call.began <= cutoff for call in self._active)

    async def await_turn(self) -> None:
        """Return when an initial call could start."""
        window, slot = self._windows[Rank.INITIAL], Slot(lambda: None, math.inf)
        try:
            await window.enter(slot, (0, Rank.INITIAL, math.inf))
        finally:
            window.leave(slot)

    async def _take_turn(self, call: Call) -> Response | None:
        attempts, onward = call.attempts, True
        self._start(call, 1, Use.ANY)
        paced_at = self._now() + call.pace(self._now())
        while not call.slot.evicted:
            self._schedule_probe()
            if won := await attempts.result(min(call.retry_at, call.silent_at, paced_at)):
                await self._finish(call, won[0])
                return won[1] if call.count == 1 else won[1]._replace(repeated=True)
            now = self._now()
            for sent, error in attempts.failed:
                call.refused = isinstance(error, Refused)
                if not attempts.running or (sent is call.last and not call.refused):
                    pause, onward = call.backoff.after(error)
                    call.retry_at, call.silent_at = now + pause, math.inf
            if now >= min(paced_at, call.silent_at):
                self._start(call, 1, Use.FRESH if attempts.running else Use.ANY)
                paced_at = now + call.pace(now)
            elif now >= call.retry_at:
                self._start(call, int(onward), Use.ANY)
        return None

    def _start(self, call: Call, step: int, use: Use) -> None:
        """Send an attempt `step` endpoints after the last one, or to an endpoint that is newly preferred."""
        endpoint = (call.last.endpoint + step) % self._endpoints
        if call.preferred != self.preferred:
            endpoint = call.preferred = self.preferred
        call.last = Sent(endpoint, self._now(), self.pacing.patience)
        call.count, call.retry_at, call.silent_at = call.count + 1, math.inf, call.last.at + later(SILENCE)
        call.attempts.start(call.last, call.send, call.use if use is Use.ANY else call.use | use)

    async def _finish(self, call: Call, sent: Sent) -> None:
        now, running = self._now(), call.attempts.running
        took, self._responded[sent.endpoint] = now - sent.at, now
        self.pacing.observe(took, sent.patience)
        for other in self._active:
            if other.last.at >= sent.at:  # the server is working through a backlog
                other.silent_at = max(other.silent_at, now + SILENCE)
        old, comparing = self.preferred, None
        if slow := next((task for task in running if running[task].endpoint == old), None):
            if running[slow].at < sent.at:
                comparing = self._engine.spawn(self._compare(slow, running.pop(slow), sent))
        elif call.preferred == old and not call.refused and self._responded[old] < call.began:
            self._move(old, sent)  # an unavailable shard would fail only some calls
        if sent.endpoint == old and sent is not call.last and not comparing:
            self.pacing.probe_lost(took)
        call.attempts.keep_newest(0)
        if call.count == 1 and took < sent.patience:
            self._prompt_responses += 1
            if self._prompt_responses % RESPONSES_PER_PROBE == 0:
                self._probe()
        if comparing and not call.lease:  # the operation's next step should avoid a bad path
            await asyncio.wait([comparing], timeout=WARY_PATIENCE)

    async def _compare(self, overtaken: Attempt, old: Sent, new: Sent) -> None:
        await asyncio.wait([overtaken], timeout=max(self._now() - new.at, GRACE))
        if overtaken.cancel() and self.preferred == old.endpoint:
            self.pacing.moved(old.endpoint == new.endpoint)
            self._move(old.endpoint, new)

    def _move(self, old: int, evidence: Sent) -> None:
        new = evidence.endpoint
        self.preferred, self._probes = new, 0
        self._on_move(old, evidence.at)
        waiting = [call for call in self._unanswered() if call.last.endpoint == old]
        for call in self._overdue()[:HIDDEN_REPEATS] if old == new else waiting:
            call.slot.since = self._now()
            self._start(call, new - call.last.endpoint, Use.ANY)
        self._schedule_probe()

    def _unanswered(self) -> list[Call]:
        return [call for call in self._active if call.attempts.running and call.retry_at == math.inf]

    def _overdue(self) -> list[Call]:
        """Return the best probe first. A call with many attempts probably needs an unavailable shard."""
        now, patience = self._now(), self.pacing.patience
        overdue = (call for call in self._unanswered() if call.last.at + call.patience(patience) <= now)
        return sorted(overdue, key=lambda call: (call.count, -call.last.at))

    def _schedule_probe(self) -> None:
        due = math.inf
        if self._active:
            patience = self.pacing.patience
            times = [call.last.at + call.patience(patience) * call.jitter for call in self._unanswered()]
            due = min(times, default=due)
        self._alarm.set(max(due, self.pacing.probe_at))

    def _probe_on_schedule(self) -> None:
        if self._probe():
            self.pacing.probed()
        self._schedule_probe()

    def _probe(self) -> bool:
        if overdue := self._overdue():
            call, others = overdue[0], max(1, self._endpoints - 1)
            call.slot.since = self._now()
            self._start(call, 1 + self._probes % others if call.count == 1 else 1, Use.FRESH)
            self._probes += 1
        return bool(overdue)
