"""The retry policy against modelled nodes, in virtual time."""

import asyncio
import collections
import contextlib
import functools
import math
import random
import selectors
import types

import pytest

from latchkey import _descriptors
from latchkey._attempts import Refused, Transient
from latchkey._calls import MAX_CALLS, Calls, Rank
from latchkey._endpoint import parse_endpoints
from latchkey._engine import Engine
from latchkey._pacing import Lease, Pacing
from latchkey._renewer import Renewer
from latchkey._responses import LOGIN, VALIDATE, Response
from latchkey._timers import Timers
from latchkey._transport import Settings, Transport
from latchkey._waiting import Waiting

FAST, NEVER = 0.005, 1e6
OK = Response(200, {}, 0)


class VirtualTime(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout=None):
        self.now += timeout and timeout + 1e-9
        assert self.now < 3600, "the test hangs"
        return []


class Model:
    """`respond` maps an endpoint to the latency of an attempt, or to its error."""

    def __init__(self, engine):
        self.engine, self.now = engine, engine.loop.time
        self.sent, self.moves, self.open, self.most_open = [], [], 0, 0
        self.connect(3)

    def connect(self, endpoints):
        self.calls = Calls(self.engine, endpoints, lambda old, _: self.moves.append(old))

    def transport(self, post):
        endpoints = parse_endpoints(["127.0.0.1:1"] * 3, False)
        transport = Transport(self.engine, Settings(endpoints, None, ("user", "password"), 10, None))
        transport._post = post
        return transport

    async def send(self, respond, endpoint, *_):
        self.sent.append(endpoint)
        if isinstance(outcome := respond(endpoint), Transient):
            raise outcome
        self.open += 1
        self.most_open = max(self.most_open, self.open)
        try:
            return await asyncio.sleep(outcome, OK)
        finally:
            self.open -= 1

    async def call(self, respond, rank=Rank.STEP, lease=None, timeout=10):
        """Returns the call's duration, which is infinite after the timeout."""
        began = self.now()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self.calls.run(functools.partial(self.send, respond), rank, lease, timeout)
            return self.now() - began
        return math.inf

    def renew(self, respond, ttl):
        return self.call(respond, Rank.HOLDER, Lease(ttl, 0.7 * ttl), 0.7 * ttl)


@pytest.fixture(params=range(3), ids="seed{}".format)
def model(request, monkeypatch):
    engine, time = Engine(), VirtualTime()
    engine.loop.close()
    engine.descriptors.disown()
    monkeypatch.setattr("latchkey._pacing.random", random.Random(request.param))
    monkeypatch.setattr(_descriptors, "_limit", lambda: 1024)
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(time)) as runner:
        engine.loop = runner.get_loop()
        engine.loop.time = lambda: time.now
        engine.timers = Timers(engine.loop)
        for module in "_transport", "_waiting", "_renewer", "_credentials":
            monkeypatch.setattr(f"latchkey.{module}.clock", engine.loop.time)
        yield Model(engine)


def virtual(test):
    @functools.wraps(test)
    def run(model, **arguments):
        model.engine.loop.run_until_complete(test(model, **arguments))

    return run


def test_patience():
    now = 0
    pacing = Pacing(lambda: now)
    for took, patience, expected in (9, 0.75, 3), (9, 0.75, 3), (9, 3, 8), (0, 8, 6), (0, 6, 3):
        pacing.observe(took, patience)
        assert pacing.patience == expected
    now = 15
    assert pacing.patience == 0.75


@virtual
async def test_late_responses_cost_one_probe(model):
    for _ in range(10):
        await asyncio.gather(*(model.call(lambda _: 2) for _ in range(10)))
    assert (len(model.sent), model.moves) == (101, [])


@virtual
async def test_lost_probe_postpones_the_next(model):
    for _ in range(5):
        await model.call(lambda _: 4.5)
    assert model.sent == [0, 1, 2, 0, 0, 0, 0]


@virtual
async def test_end_of_a_pause_is_no_evidence(model):
    assert await model.call(lambda endpoint: (1 if endpoint else 1.05) - model.now()) < 1.1
    await asyncio.sleep(5)
    assert (model.sent, model.moves) == ([0, 1], [])


@pytest.mark.parametrize(("frozen", "limit"), [(1, 1.1), (2, 3.6)])
@virtual
async def test_all_calls_leave_frozen_nodes(model, frozen, limit):
    model.connect(5)
    calls = (model.call(lambda endpoint: NEVER if endpoint < frozen else FAST) for _ in range(10))
    assert max(await asyncio.gather(*calls)) < limit
    assert (model.calls.preferred, len(model.sent), model.open) == (frozen, 19 + frozen, 0)


@virtual
async def test_dead_endpoint_before_a_frozen_one(model):
    respond = [Transient(), NEVER, FAST].__getitem__
    assert await model.call(respond) < 1.1
    assert model.calls.preferred == 2
    await Waiting(model.transport(functools.partial(model.send, respond)), {}, 60).response()
    assert model.sent == [0, 1, 2] * 2
    assert model.now() < 3.2


@virtual
async def test_balancer_keeps_choosing_a_frozen_node(model):
    model.connect(1)
    latencies = iter([NEVER, FAST, NEVER, NEVER, FAST])
    assert await model.call(lambda _: next(latencies)) < 1.1
    assert await model.call(lambda _: next(latencies)) < 0.75


@virtual
async def test_prompt_responses_permit_probes(model):
    model.engine.spawn(model.call(lambda _: NEVER))
    await asyncio.sleep(1.9)
    for _ in range(30):
        await model.call(lambda _: FAST)
    assert len(model.sent) == 30 + 3


@pytest.mark.parametrize("ttl", [1, 5, 30, 600])
@pytest.mark.parametrize("fault", [NEVER, Transient(), Refused("", b"30")], ids=repr)
@virtual
async def test_renewals_survive_an_outage(model, ttl, fault):
    renewals = (model.renew(lambda _: fault if model.now() < 0.55 * ttl else FAST, ttl) for _ in range(4))
    assert max(await asyncio.gather(*renewals)) < 0.65 * ttl


@virtual
async def test_refusals_of_one_node_cost_no_lock_and_no_move(model):
    assert await model.renew(lambda endpoint: FAST if endpoint else Refused("", b"30"), 10) < 2.5
    assert 3 < await model.call(lambda endpoint: FAST if endpoint else Refused("", b"1")) < 4
    assert (model.sent, model.moves) == ([0, 1, 0, 0, 0, 1], [])


@virtual
async def test_failures_move_the_client_only_if_nothing_succeeds(model):
    def respond(endpoint):
        return FAST if endpoint else Transient()

    await asyncio.gather(model.call(respond), model.call(lambda _: FAST))
    assert model.calls.preferred == 0
    await model.call(respond)
    assert model.calls.preferred == 1


@pytest.mark.parametrize(("descriptors", "stalled"), [(1024, 3000), (256, 800)])
@pytest.mark.parametrize("model", [0], indirect=True)
@virtual
async def test_renewal_overtakes_stalled_ones(model, descriptors, stalled, monkeypatch):
    monkeypatch.setattr(_descriptors, "_limit", lambda: descriptors)
    model.connect(3)
    for _ in range(stalled):
        model.engine.spawn(model.renew(lambda _: NEVER, 5))
    await asyncio.sleep(FAST)
    assert await model.renew(lambda _: FAST, 5) < 3.5
    assert model.most_open <= descriptors / 8 + 4 * MAX_CALLS + 1


@virtual
async def test_many_renewals_survive_a_rise_in_latency(model):
    assert max(await asyncio.gather(*(model.renew(lambda _: 0.5, 10) for _ in range(400)))) < 7


@virtual
async def test_burst_completes_cycles_at_the_pace_of_the_server(model):
    free_at = 0

    def respond(_):
        nonlocal free_at
        free_at = max(free_at, model.now()) + 0.01
        return free_at - model.now()

    async def cycle(delay):
        await asyncio.sleep(delay)
        if await model.call(respond, Rank.INITIAL) == math.inf:
            return False
        assert await model.call(respond, Rank.STEP) + await model.call(respond, Rank.RELEASE) < 1
        return True

    cycles = sum(await asyncio.gather(*(cycle(i / 500) for i in range(1000))))
    assert cycles > 320
    assert len(model.sent) == 3 * cycles
    assert model.most_open == MAX_CALLS


@virtual
async def test_calls_and_probes_share_a_slow_login(model):
    async def post(endpoint, path, body, token, use, cluster):
        if path == LOGIN:
            await model.send(lambda _: 2.5, endpoint)
        return Response(200 if token or path == LOGIN else 401, {"token": "t"}, 0)

    transport = model.transport(post)
    await asyncio.gather(*(transport.fetch(VALIDATE, {}) for _ in range(10)))
    transport.calls.preferred = 2
    await transport.fetch(VALIDATE, {})
    assert model.sent == [0]


@virtual
async def test_foreign_endpoint_gets_no_token(model):
    async def post(endpoint, path, body, token, use, cluster):
        if endpoint:
            model.sent.append(token)
            raise Transient
        return Response(200 if token or path == LOGIN else 401, {"token": "t"}, 0)

    transport = model.transport(post)
    for transport.calls.preferred in 0, 2:
        await transport.fetch(VALIDATE, {})
    assert model.sent == [None]


@pytest.mark.parametrize(
    ("ttl", "took", "granted", "due"),
    [(60, 0, 0, 4), (60, 3, 0, 5), (8, 1, 0, 2), (60, 3, NEVER, 10), (60, 3, 5, 9)],
)
@virtual
async def test_renewal_schedule(model, ttl, took, granted, due):
    session = types.SimpleNamespace(ttl=ttl, tokens={}, _granted_at=granted, _transport=model.transport(None))
    model.engine.loop.call_at(granted, session.tokens.update, {"lock": 1})
    await asyncio.sleep(took)
    await Renewer._await_renewal(session, 0)
    assert due - 0.6 < model.now() < due


@virtual
async def test_slow_acquire_is_not_repeated_beside_a_stalled_call(model):
    transport = model.transport(functools.partial(model.send, lambda _: 2.5))
    model.engine.spawn(transport.fetch(VALIDATE, {}))
    assert not (await Waiting(transport, {}, 60).response()).repeated


@virtual
async def test_slow_acquire_is_not_repeated_after_a_rise_in_latency(model):
    transport = model.transport(functools.partial(model.send, lambda _: 2.5))
    model.engine.loop.call_later(1, transport.pacing.observe, 2.5, 0.75)
    assert not (await Waiting(transport, {}, 60).response()).repeated


@virtual
async def test_refused_waiter_returns_before_its_position_expires(model):
    outcomes = iter([Transient(), Refused("", b"30"), FAST])
    transport = model.transport(functools.partial(model.send, lambda _: next(outcomes)))
    await Waiting(transport, {}, 60).response()
    assert 2 < model.now() < 4
    assert model.sent == [0, 1, 1]


@pytest.mark.parametrize("model", [0], indirect=True)
@virtual
async def test_waiters_far_back_refresh_rarely(model, monkeypatch):
    monkeypatch.setattr("latchkey._crowds.FRONT", 2)
    attempts = collections.Counter()

    async def post(endpoint, path, body, token, use, cluster):
        attempts[body["request_id"]] += 1
        await asyncio.sleep(NEVER)

    transport, waiters = model.transport(post), []
    for i in range(4):
        request = {"lock_key": "a", "request_id": i}
        waiters.append(model.engine.spawn(Waiting(transport, request, 600).response()))
        await asyncio.sleep(FAST)
    await asyncio.sleep(20)
    assert min(attempts[0], attempts[1]) >= 3
    assert attempts[2] == attempts[3] == 1
    waiters[0].cancel()
    await asyncio.sleep(11)
    assert attempts[2] > attempts[3] == 1
    await asyncio.sleep(15)
    assert attempts[3] == 2
