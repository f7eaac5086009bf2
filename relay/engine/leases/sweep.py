"""The sweep: periodically reclaims expired leases, whichever replica held them, and repairs stuck lanes."""

import logging
import random
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from relay.config.sections import RetentionSection
from relay.engine.host import Host
from relay.engine.lanes import repair
from relay.engine.leases.store import LeaseStore
from relay.engine.vacuum import unfinished_jobs
from relay.model.claim import ReclaimedJob
from relay.model.delivery import FencingToken
from relay.model.destination import Destination
from relay.rules.cooldown import Cooldown
from relay.telemetry import event

# The grace period between finding an expired lease and reclaiming its job. A settle that hit a locked row retries every
# 0.5 s, so this gives the owner time to write the outcome first.
_RECLAIM_GRACE_S = 2.0
# Extra grace after a database outage, because the owner's loops may be waiting up to 7.5 s between retries.
_OUTAGE_GRACE_S = 8.0
_RECLAIM_BATCH_SIZE = 200
# Limits the expired leases read per destination, because they stay in memory until their jobs are reclaimed.
_MAX_EXPIRED_LEASES = 1000
_LANE_BATCH_SIZE = 1000
# While vacuum is blocked, destinations that are missing from the saved list of unfinished jobs need a slow scan of
# job_running. The pause after such a scan is this multiple of its duration.
_FULL_PASS_FACTOR = 20


class SweptEngine(Protocol):
    """The methods of `relay.engine.engine.Engine` that the sweeper calls."""

    def prefix_templates(self) -> Sequence[Destination]:
        """Returns default settings for destinations such as endpoints.

        The sweeper reclaims the expired leases of these destinations, but does not repair their lanes.
        """

    def wake(self, name: str) -> None:
        """Starts a claim for a destination, because a job may be due."""

    def on_reclaimed(self, jobs: Sequence[ReclaimedJob]) -> None:
        """Called with each batch of reclaimed jobs."""


class Sweeper:
    """Provides the steps of two loops: `reclaim` for expired leases, and `repair_stranded` for stuck lanes.

    Each step returns the seconds until its next run, with jitter so that replicas do not sweep at the same time. Each
    step rereads `destinations` and `retention`, because a reload can change them.

    While vacuum is blocked, the steps get the unfinished jobs from `host` to avoid reading dead index entries. One
    replica periodically counts all unfinished jobs, and checks every lane as it does so. If that count found no stuck
    lane, the sweeper skips its own scan of the lanes.
    """

    def __init__(
        self,
        store: LeaseStore,
        destinations: Mapping[str, Destination],
        retention: Callable[[], RetentionSection],
        *,
        engine: SweptEngine,
        host: Host,
        rng: random.Random,
    ) -> None:
        self._store = store
        self._database = store.database
        self._destinations = destinations
        self._retention = retention
        self._engine = engine
        self._host = host
        self._rng = rng
        #: The total number of stranded lanes that this sweeper has repaired.
        self.repaired_count = 0
        self._repair_cursor = ("", "")
        self._report_cursor = ("", 0)
        # The expired leases found by the last step, and when each lease's grace period started.
        self._expired_s: dict[FencingToken, float] = {}
        # Whether the last step's query for expired leases failed, which suggests a database outage.
        self._last_query_failed = False
        self._cooldown = Cooldown()
        self._full_scan_cooldown = Cooldown()
        self._next_full_scan_s = 0.0

    async def reclaim(self) -> float:
        """Reclaims a job once two checks, at least 2 s apart, have found its lease expired and its row unlocked.

        The delay avoids duplicate deliveries. While another session locks a job's row, the owner can neither renew the
        lease nor write the outcome, so it needs time to do that once the lock is released. The same applies after a
        database outage, when the grace period is longer.
        """
        began_s = found_s = time.monotonic()
        if self._last_query_failed:
            self._expired_s, found_s = {}, began_s + _OUTAGE_GRACE_S
        self._last_query_failed = True
        expired, cooldown_s = await self._expired_leases()
        self._last_query_failed = False
        cooldown_s = max(cooldown_s, self._cooldown.pause_s(time.monotonic() - began_s))
        self._expired_s = {token: self._expired_s.get(token, found_s) for token in expired}
        due = [token for token, since_s in self._expired_s.items() if began_s - since_s >= _RECLAIM_GRACE_S]
        reclaimed = 0
        for start in range(0, len(due), _RECLAIM_BATCH_SIZE):
            jobs = await self._store.reclaim(self._all(), due[start : start + _RECLAIM_BATCH_SIZE])
            self._report(jobs)
            reclaimed += len(jobs)
        if reclaimed >= _MAX_EXPIRED_LEASES:
            return 0.0
        pause_s = self._jittered(max(self._retention().sweep_s, cooldown_s))
        return pause_s if len(due) == len(expired) else min(pause_s, _RECLAIM_GRACE_S)

    async def repair_stranded(self) -> float:
        """Unblocks stranded lanes, and lanes blocked by a dead job although their destination has `on_dead: skip`.

        Also writes events about dead jobs that have blocked their lane for too long.
        """
        stranded, self._repair_cursor = await self._repair()
        self.report_repaired(stranded)
        skip_destinations = [destination.name for destination in self._configured() if destination.on_dead == "skip"]
        batch = self._retention().batch
        unblocked = (
            await repair.skip_dead_holders(self._database, skip_destinations, limit=batch) if skip_destinations else 0
        )
        if unblocked:
            event(logging.INFO, "standing_lanes_released", lanes=unblocked)
        self._report_cursor = await repair.report_blocked(
            self._database, self._configured(), self._report_cursor, limit=_LANE_BATCH_SIZE
        )
        has_more = unblocked or self._repair_cursor != ("", "") or self._report_cursor != ("", 0)
        return self._jittered(1.0 if has_more else 6 * self._retention().sweep_s)

    def report_repaired(self, stranded: Sequence[tuple[str, str]]) -> None:
        """Counts and logs repaired lanes, and triggers a claim for each lane's destination."""
        self.repaired_count += len(stranded)
        for destination, entity_key in stranded:
            # Logged as an error because claims and settles should never strand a lane, so this suggests a bug.
            event(logging.ERROR, "lane_healed", destination=destination, entity_key=entity_key)
            self._engine.wake(destination)

    async def _expired_leases(self) -> tuple[list[FencingToken], float]:
        # The listing may omit jobs newer than the lease duration, because their leases cannot have expired yet.
        if (listing := await self._host.list_unfinished(self._store.lease_s)) is None:
            return await self._store.expired_leases(self._all(), limit=_MAX_EXPIRED_LEASES)
        # Also recheck the expired leases from the previous step. If an index scan found them, the listing may omit
        # them.
        ids = {id_ for id_, _, _ in self._expired_s}
        ids.update(unfinished_jobs.expired_lease_ids(listing.jobs, self._destinations, limit=_MAX_EXPIRED_LEASES))
        excluded = [name for name in listing.excluded if name in self._destinations]
        if (self._engine.prefix_templates() or excluded) and (began_s := time.monotonic()) >= self._next_full_scan_s:
            try:
                # The listing never includes the jobs of templated destinations (endpoints), so scan all running jobs.
                if self._engine.prefix_templates():
                    return await self._store.expired_leases(self._all(), limit=_MAX_EXPIRED_LEASES)
                ids.update(await self._store.expired_ids(excluded, limit=_MAX_EXPIRED_LEASES))
            finally:
                now_s = time.monotonic()
                self._next_full_scan_s = now_s + self._full_scan_cooldown.scaled_pause_s(
                    _FULL_PASS_FACTOR, now_s - began_s
                )
        return await self._store.still_expired(sorted(ids)), 0.0

    async def _repair(self) -> tuple[list[tuple[str, str]], tuple[str, str]]:
        listing = await self._host.list_unfinished(0.0)
        listed = unfinished_jobs.stranded_lanes(listing.jobs)[:_LANE_BATCH_SIZE] if listing else []
        repaired = await repair.unblock_stranded(self._database, listed)
        if (listing and not listing.excluded) or self._host.rules_out_stranded():
            return repaired, ("", "")
        scanned, cursor = await repair.repair_stranded(self._database, self._repair_cursor, limit=_LANE_BATCH_SIZE)
        return [*repaired, *scanned], cursor

    def _configured(self) -> list[Destination]:
        return list(self._destinations.values())

    def _all(self) -> list[Destination]:
        return [*self._configured(), *self._engine.prefix_templates()]

    def _report(self, reclaimed: Sequence[ReclaimedJob]) -> None:
        self._engine.on_reclaimed(reclaimed)
        for job in reclaimed:
            event(
                logging.WARNING,
                "job_reclaimed",
                job=job.id,
                destination=job.destination,
                status=job.status,
                locked_by=job.locked_by,
            )
            self._engine.wake(job.destination)

    def _jittered(self, pause_s: float) -> float:
        return pause_s * self._rng.uniform(0.8, 1.2)
