"""Finds the endpoints that have due jobs. Idle and broken endpoints add no cost to a poll.

The *poll* reads the newest due jobs. The *scan* slowly iterates over all endpoints that have pending jobs.

| Trigger | Finds                                             | When                                     |
|---------|---------------------------------------------------|------------------------------------------|
| NOTIFY  | An endpoint with a new job                        | Immediately, while inserts send a NOTIFY |
| Poll    | Newly due jobs, changed endpoints and due probes  | Every 25 ms to `poll_s`                  |
| Scan    | All other due jobs: late commits and old backlogs | One batch per `poll_s`, faster if needed |

While every new job sends a NOTIFY, the poll and the scan slow down to `idle_poll_s`.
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

_MIN_PAUSE_S = 0.025
# After each poll, and each batch of an expedited scan, the poller pauses for this multiple of the query's duration.
_PAUSE_FACTOR = 3
_LONG_LOOKBACK_EVERY_S = 0.5
_POLLED_JOBS = 1_000
_SCAN_BATCH_SIZE = 1_000
# The maximum number of concurrent probes (test requests to failing endpoints) that the poller starts.
_MAX_PROBES = 200
_LOAD_PAUSE_S = 0.005
# A failing endpoint that is still sent new jobs ("sifting") is reloaded at this interval, because it may have recovered
# on another replica.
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
    """The "endpoint_poll" loop: finds endpoints with due jobs, loads them into `cache`, and requests claims for them.

    `seal` encrypts the credentials of endpoints that were written in SQL. `on_maintenance` is called when an endpoint
    has a maintenance task. `congested` returns whether requests are queued to open a connection. `in_mass_failure`
    takes the number of failing endpoints that are still sent new jobs. It returns whether so many endpoints are failing
    that they should get only test requests (probes).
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
        self._in_mass_failure = in_mass_failure
        self._next_reload_s = math.inf
        self._load_queue = LoadQueue()
        self._lookback = Lookback(long_every_s=_LONG_LOOKBACK_EVERY_S, now_s=time.monotonic())
        self._pause_s = self._next_poll_s = self._earliest_poll_s = self._next_scan_s = 0.0
        self._scan_cursor = SCAN_START
        # The number of times that the scan must still reach its end before it returns to its normal pace.
        self._expedited_passes = 1
        self._poll_cooldown, self._scan_cooldown = Cooldown(), Cooldown()

    def request_claim(self, name: str) -> bool:
        """Requests a claim for an endpoint that may have due jobs. Returns True if it must be loaded first."""
        if name in self._cache:
            self._claims.set_search_hint(name, default_range_only=False)
            self._claims.wake(name)
            return False
        # Check the length, because the name may come from a NOTIFY, which any session can send with any payload.
        if len(name) == NAME_LENGTH and self._load_queue.add(name):
            self.expedite_scan()
        return True

    def poll_in(self, wait_s: float) -> bool:
        """Polls after `wait_s` seconds at the latest. Returns whether that is sooner than planned."""
        planned_s, self._next_poll_s = self._next_poll_s, min(self._next_poll_s, time.monotonic() + wait_s)
        return self._next_poll_s < planned_s

    def expedite_scan(self) -> None:
        """Speeds up the scan until it has covered all endpoints. Called when due jobs may have been missed."""
        if not self._expedited_passes:
            self._next_scan_s = 0.0
        self._expedited_passes = 2

    async def step(self) -> float:
        """Polls, scans and loads queued endpoints, each only if due. Returns the seconds until the next step."""
        if time.monotonic() >= max(self._next_poll_s, self._earliest_poll_s):
            await self._poll_and_plan()
        if time.monotonic() >= self._next_scan_s and not self._load_queue.has_scan_results:
            await self._scan()
        if self._load_queue:
            await self._load_queued()
        await self._reload_sifting()
        self._cache.trim()
        if self._load_queue:
            return _LOAD_PAUSE_S
        next_s = min(max(self._next_poll_s, self._earliest_poll_s), self._next_scan_s, self._next_reload_s)
        return max(0.0, next_s - time.monotonic())

    async def _reload_sifting(self) -> None:
        """Reloads the failing endpoints that are still sent new jobs. Evicts any that are idle or no longer qualify."""
        if time.monotonic() >= self._next_reload_s:
            self._cache.drop_idle(self._cache.sifting)
            if names := list(self._cache.sifting):
                loaded = await self._load(names)
                self._cache.drop([name for name in names if name not in loaded])
            self._next_reload_s = math.inf
        if self._cache.sifting:
            self._next_reload_s = min(self._next_reload_s, time.monotonic() + _RELOAD_S)

    async def _poll_and_plan(self) -> None:
        # Reset the next poll time before polling, so that a `poll_in` call during the poll is not overwritten. If the
        # poll fails, `wait_s` stays 0, so the poll is retried immediately.
        self._next_poll_s, wait_s = math.inf, 0.0
        try:
            wait_s = await self._poll()
        finally:
            self.poll_in(wait_s)

    async def _poll(self) -> float:
        """Runs one poll; returns the seconds until the next poll."""
        began_s = time.monotonic()
        window = self._lookback.next_window(began_s)
        polled = await self._store.poll(lookback_s=began_s - window.since_s, limit=_POLLED_JOBS)
        took_s = time.monotonic() - began_s
        self._lookback.record(window)
        pause_s = max(_MIN_PAUSE_S, self._poll_cooldown.scaled_pause_s(_PAUSE_FACTOR, took_s))
        self._earliest_poll_s = time.monotonic() + pause_s
        self._request_claims(polled.names)
        if polled.more:
            self.expedite_scan()
        if polled.has_maintenance:
            self._on_maintenance()
        more = polled.changed and await self._take_changed()
        probe_in_s = polled.probe_in_s if polled.probe_in_s > 0 else await self._take_probes()
        return 0.0 if more else min(self._next_pause_s(found=bool(polled.names)), polled.next_due_s, probe_in_s)

    def _next_pause_s(self, *, found: bool) -> float:
        """Returns the pause before the next poll. Without NOTIFY, it doubles up to `poll_s` while nothing is found."""
        if self._claims.notifies_all_jobs:
            return self._idle_poll_s
        self._pause_s = next_backoff_s(0.0 if found else self._pause_s, _MIN_PAUSE_S, self._poll_s)
        return self._pause_s

    async def _take_changed(self) -> bool:
        """Encrypts and queues endpoints that were added or changed; returns whether the next poll may find more."""
        changed = await self._store.take_changed(limit=LOAD_BATCH_SIZE)
        self._request_claims(changed.due)
        sealed = await self._seal(changed.unsealed) if changed.unsealed else 0
        return sealed > 0 or changed.endpoints == LOAD_BATCH_SIZE

    async def _take_probes(self) -> float:
        """Loads failing endpoints that are due for a test request. Returns the seconds until the next call."""
        room = _MAX_PROBES - self._cache.active_probes
        return 0.0 if room > 0 and await self._load([], probes=room) else self._poll_s

    async def _scan(self) -> None:
        began_s = time.monotonic()
        scanned = await self._store.scan(
            self._scan_cursor, limit=_SCAN_BATCH_SIZE, wanted=LOAD_BATCH_SIZE, sifts=not self._in_mass_failure(0)
        )
        took_s = time.monotonic() - began_s
        if self._scan_cursor == SCAN_START:
            self._cache.pins.on_new_scan()
        self._cache.pins.on_scanned(scanned.due)
        overdue = set(scanned.overdue)
        self._load_queue.add_scan_results({name: name in overdue for name in scanned.due if name not in self._cache})
        self._request_claims(name for name in overdue if name in self._cache)
        self._scan_cursor = scanned.after
        if scanned.after == SCAN_START:
            self._expedited_passes = max(0, self._expedited_passes - 1)
        if self._expedited_passes:
            pause_s = self._scan_cooldown.scaled_pause_s(_PAUSE_FACTOR, took_s)
        else:
            normal_pause_s = self._idle_poll_s if self._claims.notifies_all_jobs else self._poll_s
            pause_s = max(normal_pause_s, self._scan_cooldown.pause_s(took_s))
        self._next_scan_s = time.monotonic() + pause_s

    async def _load_queued(self) -> None:
        # Dequeue the names before loading them, because a NOTIFY that arrives during the query needs another load. If
        # the query fails, the scan finds these endpoints again.
        due = self._claims.count_due(limit=LOAD_BATCH_SIZE)
        overdue = self._load_queue.take(
            due=due, candidates_served=self._claims.candidates_served, congested=self._congested()
        )
        if overdue and any(map(overdue.get, await self._load(list(overdue)))):
            self.expedite_scan()

    async def _load(self, names: Sequence[str], *, probes: int = 0) -> list[str]:
        endpoints = await self._store.load(names, probes=probes)
        if self._in_mass_failure(max((endpoint.sifting for endpoint in endpoints), default=0)):
            endpoints = [
                endpoint._replace(sifts=False) for endpoint in endpoints if endpoint.has_probe or not endpoint.sifts
            ]
        loaded, default_range_only = (
            self._cache.add(endpoints),
            {endpoint.name for endpoint in endpoints if endpoint.default_range_only},
        )
        for name in loaded:
            self._claims.set_search_hint(name, default_range_only=name in default_range_only)
            self._claims.wake(name)
        return loaded

    def _request_claims(self, names: Iterable[str]) -> None:
        """Requests claims for endpoints found by a poll or scan, and queues those that are not loaded yet.

        Unlike `request_claim`, this keeps a cached endpoint's `default_range_only` hint, which limits the next claim to
        first attempts at the default priority. That is safe because polls and scans keep reporting a job until it is
        claimed, whereas a NOTIFY is sent only once.
        """
        for name in names:
            if name in self._cache:
                self._claims.wake(name)
            else:
                self.request_claim(name)
