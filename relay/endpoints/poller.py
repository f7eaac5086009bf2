"""Finds the endpoints that have due jobs, at a cost that depends on neither the idle nor the broken ones.

The *poll* reads the newest due jobs. The *walk* is a slow scan over all endpoints that have pending jobs.

| trigger  | finds                                                              | when                                |
|----------|--------------------------------------------------------------------|-------------------------------------|
| a NOTIFY | an endpoint with a new job                                         | at once, while the idle flag is up  |
| the poll | jobs that have just become due, changed endpoints, and due probes  | every 25 ms to poll_s without NOTIFY|
| the walk | all other due jobs: late commits, and backlogs that nobody has     | a step a second, faster if needed   |
"""

import math
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol

from relay.config.sections import ReplicaSection
from relay.endpoints.cache import EndpointCache
from relay.endpoints.load_queue import LOAD_BATCH_SIZE, LoadQueue
from relay.endpoints.store import SCAN_START, EndpointStore
from relay.engine.claim.search import Lookback
from relay.model.endpoints import NAME_LENGTH
from relay.rules.backoff import next_backoff_s
from relay.rules.cooldown import Cooldown

_SHORTEST_PAUSE_S = 0.025
# The poll, and a walk in a hurry, pause so many times as long as their statement takes.
_PAUSE_FACTOR = 3
_LONG_OVERLAP_EVERY_S = 0.5
_POLLED_JOBS = 1_000
_WALKED = 1_000
# No probe is taken while so many are under way.
_MOST_PROBES = 200
_FULL_PAUSE_S = 0.005
# A failing endpoint that sifts (gets first attempts between its probes) is loaded again at this interval, since another
# replica may have had a success.
_RELOAD_S = 1.0


class Claims(Protocol):
    """The part of the claim stage that the poller uses; see `relay.engine.claim.policy`."""

    @property
    def notifies_all_jobs(self) -> bool: ...

    @property
    def candidates_served(self) -> int: ...

    def count_due(self, *, limit: int) -> int: ...

    def wake(self, name: str) -> None: ...

    def set_search_hint(self, name: str, *, default_range_only: bool) -> None: ...


class EndpointPoller:
    """The loop "endpoint_scout": it loads the endpoints that it finds into `cache`, and wakes their `claims`.

    `seal` encrypts endpoints that were written in SQL, and `on_maintenance` is called when an endpoint has a
    maintenance task. `congested` returns whether requests wait for their turn to open a connection. `in_mass_failure` returns
    whether too many endpoints fail for any to sift, given how many a load has counted.
    """

    def __init__(
        self,
        store: EndpointStore,
        cache: EndpointCache,
        claims: Claims,
        replica: ReplicaSection,
        *,
        seal: Callable[[Sequence[str]], Awaitable[int]],
        on_maintenance: Callable[[], None],
        congested: Callable[[], bool],
        in_mass_failure: Callable[[int], bool],
    ) -> None:
        self._store = store
        self._cache = cache
        self._claims = claims
        self._poll_s = replica.poll_s
        self._idle_poll_s = max(replica.poll_s, replica.idle_poll_s)
        self._seal = seal
        self._on_maintenance = on_maintenance
        self._congested = congested
        self._in_crowd = in_mass_failure
        self._next_reload_s = math.inf
        self._found = LoadQueue()
        self._overlap = Lookback(long_every_s=_LONG_OVERLAP_EVERY_S, now_s=time.monotonic())
        self._pause_s = self._next_poll_s = self._earliest_poll_s = self._next_walk_s = 0.0
        self._walked_to = SCAN_START
        # The walk hurries until it has come to its end so many times.
        self._hurried_ends = 1
        self._poll_cooldown, self._walk_cooldown = Cooldown(), Cooldown()

    def request_claim(self, name: str) -> bool:
        """Claims for an endpoint that may have due jobs. Returns True if the next step has to load it first."""
        if name in self._cache:
            self._claims.set_search_hint(name, default_range_only=False)
            self._claims.wake(name)
            return False
        # Any session can send a NOTIFY with any payload.
        if len(name) == NAME_LENGTH and self._found.add(name):
            self.expedite_scan()
        return True

    def poll_in(self, wait_s: float) -> bool:
        """Polls after `wait_s` seconds at the latest. Returns whether that is sooner than planned."""
        planned_s, self._next_poll_s = self._next_poll_s, min(self._next_poll_s, time.monotonic() + wait_s)
        return self._next_poll_s < planned_s

    def expedite_scan(self) -> None:
        """Walks through all endpoints without the usual pauses, since due jobs have been missed."""
        if not self._hurried_ends:
            self._next_walk_s = 0.0
        self._hurried_ends = 2

    async def step(self) -> float:
        """Polls, walks and loads, as far as each is due; returns the seconds until the next step."""
        if time.monotonic() >= max(self._next_poll_s, self._earliest_poll_s):
            await self._poll_and_plan()
        if time.monotonic() >= self._next_walk_s and not self._found.has_scan_results:
            await self._walk()
        if self._found:
            await self._load_found()
        await self._reload_sifting()
        self._cache.trim()
        if self._found:
            return _FULL_PAUSE_S
        next_s = min(max(self._next_poll_s, self._earliest_poll_s), self._next_walk_s, self._next_reload_s)
        return max(0.0, next_s - time.monotonic())

    async def _reload_sifting(self) -> None:
        """Keeps an endpoint that sifts only while it has first attempts, and its row allows them."""
        if time.monotonic() >= self._next_reload_s:
            self._cache.drop_idle(self._cache.sifting)
            if names := list(self._cache.sifting):
                loaded = await self._load(names)
                self._cache.drop([name for name in names if name not in loaded])
            self._next_reload_s = math.inf
        if self._cache.sifting:
            self._next_reload_s = min(self._next_reload_s, time.monotonic() + _RELOAD_S)

    async def _poll_and_plan(self) -> None:
        # A call of `poll_in` during the statements counts. If one of them fails, the next poll is due at once.
        self._next_poll_s, wait_s = math.inf, 0.0
        try:
            wait_s = await self._poll()
        finally:
            self.poll_in(wait_s)

    async def _poll(self) -> float:
        """Returns the seconds until the next poll."""
        began_s = time.monotonic()
        reach = self._overlap.next_window(began_s)
        polled = await self._store.poll(lookback_s=began_s - reach.since_s, limit=_POLLED_JOBS)
        took_s = time.monotonic() - began_s
        self._overlap.record(reach)
        pause_s = max(_SHORTEST_PAUSE_S, self._poll_cooldown.scaled_pause_s(_PAUSE_FACTOR, took_s))
        self._earliest_poll_s = time.monotonic() + pause_s
        self._want_all(polled.names)
        if polled.more:
            self.expedite_scan()
        if polled.has_maintenance:
            self._on_maintenance()
        more = polled.changed and await self._take_changed()
        probe_in_s = polled.probe_in_s if polled.probe_in_s > 0 else await self._take_probes()
        return 0.0 if more else min(self._next_pause_s(found=bool(polled.names)), polled.next_due_s, probe_in_s)

    def _next_pause_s(self, *, found: bool) -> float:
        """The pause doubles up to `poll_s` while polls find nothing, unless a NOTIFY announces every job."""
        if self._claims.notifies_all_jobs:
            return self._idle_poll_s
        self._pause_s = next_backoff_s(0.0 if found else self._pause_s, _SHORTEST_PAUSE_S, self._poll_s)
        return self._pause_s

    async def _take_changed(self) -> bool:
        """Seals and loads endpoints that were added or changed; returns whether the next poll may find more."""
        changed = await self._store.take_changed(limit=LOAD_BATCH_SIZE)
        self._want_all(changed.due)
        sealed = await self._seal(changed.unsealed) if changed.unsealed else 0
        return sealed > 0 or changed.endpoints == LOAD_BATCH_SIZE

    async def _take_probes(self) -> float:
        """Loads endpoints whose probe is due; returns the seconds until it should be called again."""
        room = _MOST_PROBES - self._cache.active_probes
        return 0.0 if room > 0 and await self._load([], probes=room) else self._poll_s

    async def _walk(self) -> None:
        began_s = time.monotonic()
        walked = await self._store.scan(
            self._walked_to, limit=_WALKED, wanted=LOAD_BATCH_SIZE, sifts=not self._in_crowd(0)
        )
        took_s = time.monotonic() - began_s
        if self._walked_to == SCAN_START:
            self._cache.pins.on_new_scan()
        self._cache.pins.on_scanned(walked.due)
        overdue = set(walked.overdue)
        self._found.add_scan_results({name: name in overdue for name in walked.due if name not in self._cache})
        self._want_all(name for name in overdue if name in self._cache)
        self._walked_to = walked.after
        if walked.after == SCAN_START:
            self._hurried_ends = max(0, self._hurried_ends - 1)
        if self._hurried_ends:
            pause_s = self._walk_cooldown.scaled_pause_s(_PAUSE_FACTOR, took_s)
        else:
            usual_s = self._idle_poll_s if self._claims.notifies_all_jobs else self._poll_s
            pause_s = max(usual_s, self._walk_cooldown.pause_s(took_s))
        self._next_walk_s = time.monotonic() + pause_s

    async def _load_found(self) -> None:
        # The names are removed first, since a NOTIFY during the statement needs another load. If the statement fails,
        # the walk finds these endpoints.
        due = self._claims.count_due(limit=LOAD_BATCH_SIZE)
        overdue = self._found.take(
            due=due, candidates_served=self._claims.candidates_served, congested=self._congested()
        )
        if overdue and any(map(overdue.get, await self._load(list(overdue)))):
            self.expedite_scan()

    async def _load(self, names: Sequence[str], *, probes: int = 0) -> list[str]:
        found = await self._store.load(names, probes=probes)
        if self._in_crowd(max((each.sifting for each in found), default=0)):
            found = [each._replace(sifts=False) for each in found if each.has_probe or not each.sifts]
        loaded, usual = self._cache.add(found), {each.name for each in found if each.default_range_only}
        for name in loaded:
            self._claims.set_search_hint(name, default_range_only=name in usual)
            self._claims.wake(name)
        return loaded

    def _want_all(self, names: Iterable[str]) -> None:
        """Claims for the endpoints that a poll or a walk has found, or has them loaded.

        Unlike a NOTIFY, polls and walks report a job until it is claimed, so the claim need not search further back.
        """
        for name in names:
            if name in self._cache:
                self._claims.wake(name)
            else:
                self.request_claim(name)
