"""The cluster check of docs/design/cluster-check.md. Only the background thread uses it."""

import asyncio
import contextlib
import math
from collections.abc import Collection, Sequence
from typing import NamedTuple, Protocol

from ._engine import Engine
from ._errors import DifferentClusters
from ._resolver import Address

# Seconds for which a call waits for a survey, beside two round trips, and for which the survey continues.
SURVEY_WAIT = 0.25
SURVEY_TIMEOUT = 10.0
# Seconds for which a silent address keeps its record.
RECORD_LIFETIME = 600.0
# The least seconds between two surveys while no cluster is trusted: at first, and at most.
MIN_BACKOFF = 0.25
MAX_BACKOFF = 4.0
# The longest pause of a campaign, in seconds. It delays the end of `lead` after a close.
MAX_CAMPAIGN_PAUSE = 1.0
# Seconds between two background surveys of the addresses that have never responded.
DISCOVERY_INTERVAL = 60.0


class Surveyed(Protocol):
    """An endpoint. Its methods fail with OSError."""

    url: str

    async def resolve(self) -> Sequence[Address]: ...

    async def identify(self, address: Address) -> str | None: ...


class Source(NamedTuple):
    endpoint: int
    address: Address


class Clusters:
    """Records the cluster of each address, and trusts a cluster only while the records name no other."""

    def __init__(self, engine: Engine, endpoints: Sequence[Surveyed]) -> None:
        self._engine, self._endpoints, self._now = engine, endpoints, engine.loop.time
        self._records: dict[Source, str] = {}
        self._silent_since: dict[Source, float] = {}  # the start of the first survey since the last response
        self._trusted: str | None = None
        self._former: str | None = None  # the last trusted cluster
        self._former_named_at = -math.inf
        self._displaced = False  # whether an address of that cluster has named another
        self._latest: Source | None = None  # the sender of the latest response
        self._surveys: set[asyncio.Task[None]] = set()
        self._shared: tuple[asyncio.Task[None], float] | None = None  # a survey, and when calls stop waiting
        self._backoff, self._survey_at, self._discover_at = MIN_BACKOFF, -math.inf, -math.inf

    def record(self, source: Source, cluster: str) -> None:
        """Note the cluster that a response has named."""
        if cluster == self._former:
            self._former_named_at = self._now()
        elif self._former is not None and self._records.get(source) == self._former:
            self._displaced = True
        if cluster != self._trusted:
            self._trusted = None
        self._records[source], self._latest = cluster, source
        self._silent_since.pop(source, None)

    def trusts(self, cluster: str | None) -> bool:
        return cluster in (None, self._trusted)

    async def admit(self, cluster: str | None, took: float) -> None:
        """Raise DifferentClusters unless a session's cluster is trusted. Its request took so many seconds."""
        if cluster is None:
            return
        if cluster == self._trusted:
            if self._now() >= self._discover_at:
                self._start_survey(set(self._records))
            return
        if self._now() >= self._survey_at:
            # The address that has just named this cluster need not be asked again.
            known = {self._latest} if self._latest and self._records.get(self._latest) == cluster else set()
            wait_until = self._now() + SURVEY_WAIT + 2 * took
            self._shared = self._start_survey(known), wait_until
            self._survey_at = max(wait_until, self._now() + self._backoff)
            self._backoff = min(2 * self._backoff, MAX_BACKOFF)
        if self._shared and not self._shared[0].done() and (left := self._shared[1] - self._now()) > 0:
            await asyncio.wait([self._shared[0]], timeout=left)
        self._decide(cluster)

    def close(self) -> None:
        for survey in self._surveys:
            survey.cancel()

    def _decide(self, cluster: str) -> None:
        for source, since in list(self._silent_since.items()):
            if self._now() - since > RECORD_LIFETIME:
                self._drop(source)
        if set(self._records.values()) - {cluster}:
            error = DifferentClusters(self._describe(cluster))
            error._pause = min(self._backoff, MAX_CAMPAIGN_PAUSE)
            raise error
        self._trusted = self._former = cluster
        self._displaced, self._backoff, self._survey_at = False, MIN_BACKOFF, -math.inf

    def _describe(self, own: str) -> str:
        urls: dict[str, list[str]] = {own: []}
        for source, cluster in self._records.items():
            url = self._endpoints[source.endpoint].url
            if len({other for one, other in self._records.items() if one.endpoint == source.endpoint}) > 1:
                url += f" at {source.address[1][0]}"
            urls.setdefault(cluster, []).append(url)
        lists = [
            f"cluster {cluster} has {', '.join(sorted(set(urls[cluster]))) or 'no endpoint any more'}"
            for cluster in sorted(urls)
        ]
        return (
            f"the endpoints belong to different clusters: {'; '.join(lists)}; list only one cluster's nodes"
        )

    def _drop(self, source: Source) -> None:
        self._records.pop(source, None)
        self._silent_since.pop(source, None)

    def _start_survey(self, known: Collection[Source]) -> asyncio.Task[None]:
        self._discover_at = self._now() + DISCOVERY_INTERVAL
        for source in self._records.keys() - known:
            self._silent_since.setdefault(source, self._now())
        survey = self._engine.spawn(self._survey(known))
        self._surveys.add(survey)
        survey.add_done_callback(self._surveys.discard)
        return survey

    async def _survey(self, known: Collection[Source]) -> None:
        began, former = self._now(), self._former
        with self._engine.spawning(self._ask_all(i, known) for i in range(len(self._endpoints))) as tasks:
            await asyncio.wait(tasks, timeout=SURVEY_TIMEOUT)
        asked_former = all(self._records.get(source) != former for source in known)
        if self._displaced and former == self._former and asked_former and self._former_named_at < began:
            for source in [source for source, cluster in self._records.items() if cluster == former]:
                self._drop(source)  # that cluster has been replaced

    async def _ask_all(self, endpoint: int, known: Collection[Source]) -> None:
        with contextlib.suppress(OSError):
            sources = [Source(endpoint, address) for address in await self._endpoints[endpoint].resolve()]
            with self._engine.spawning(self._ask(one) for one in sources if one not in known) as tasks:
                if tasks:
                    await asyncio.wait(tasks)
            self._note_move(endpoint, sources)

    async def _ask(self, source: Source) -> None:
        with contextlib.suppress(OSError):
            if cluster := await self._endpoints[source.endpoint].identify(source.address):
                self.record(source, cluster)

    def _note_move(self, endpoint: int, current: Collection[Source]) -> None:
        """A restored cluster may have the old names, but new addresses."""
        named = {self._records[source] for source in current if source in self._records}
        before = {cluster for source, cluster in self._records.items() if source.endpoint == endpoint}
        if named and self._former in before - named:
            self._displaced = True
