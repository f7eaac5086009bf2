"""Reclaims expired leases and unblocks lanes. Any replica may do it for all of them."""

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

# For how long a lease must have been expired before its job is reclaimed. A settler that met a locked row tries again
# every 0.5 s, so it can write the outcome first.
_RECLAIM_GRACE_S = 2.0
# How much longer after an outage of the database: loops then try again up to 7.5 s apart.
_OUTAGE_GRACE_S = 8.0
_RECLAIM_BATCH_SIZE = 200
# For one destination. Found leases are kept in memory until their jobs are reclaimed.
_MAX_EXPIRED_LEASES = 1000
_LANE_BATCH_SIZE = 1000
# The running jobs that a mark leaves out are read from their index. The pause after such a pass is this many times its
# duration.
_FULL_PASS_FACTOR = 20


class SweptEngine(Protocol):
    """The methods of `relay.engine.engine.Engine` that the sweeper calls."""

    def prefix_templates(self) -> Sequence[Destination]:
        """Returns templates for the destinations, such as endpoints, whose leases are swept but whose lanes are not."""

    def wake(self, name: str) -> None:
        """Starts a claim for a destination, because a job may be due."""

    def on_reclaimed(self, jobs: Sequence[ReclaimedJob]) -> None:
        """Called with each batch of reclaimed jobs."""


class Sweeper:
    """Has the steps of two loops: `reclaim` for expired leases, and `repair_stranded` for lanes.

    Each step returns the seconds until its next run, with jitter so that replicas do not sweep at the same time. Each
    step reads `destinations` and `retention` anew, since a reload may change them.

    While vacuum is blocked, `host` lists the unfinished jobs, so that steps need not read dead index entries. The lane
    scan is skipped while the full count, which reads every lane for all replicas, shows that no lane is stranded.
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
        #: Stranded lanes found and repaired, since the start.
        self.repaired_count = 0
        self._repaired_up_to = ("", "")
        self._reported_up_to = ("", 0)
        # Expired leases as of the last step, and when each was first found.
        self._expired_s: dict[FencingToken, float] = {}
        # Whether the last step could not read the leases.
        self._failed = False
        self._cooldown = Cooldown()
        self._pass_cooldown = Cooldown()
        self._next_pass_s = 0.0

    async def reclaim(self) -> float:
        """Reclaims jobs whose lease was expired, and their row not locked, in two steps at least 2 s apart.

        While another session locks the row, the job's replica can neither renew the lease nor write an outcome. Once
        the row is unlocked, the outcome should be written before the job is reclaimed and sent again. The same applies
        to an outage of the database, after which replicas need more time for that.
        """
        began_s = found_s = time.monotonic()
        if self._failed:
            self._expired_s, found_s = {}, began_s + _OUTAGE_GRACE_S
        self._failed = True
        expired, cooldown_s = await self._expired_leases()
        self._failed = False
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
        """Advances stranded lanes, and lanes blocked by a dead job whose destination now has the policy `skip`.

        Also reports dead jobs that hold back others.
        """
        stranded, self._repaired_up_to = await self._repair()
        self.report_repaired(stranded)
        skipping = [each.name for each in self._served() if each.on_dead == "skip"]
        batch = self._retention().batch
        unblocked = await repair.skip_dead_holders(self._database, skipping, limit=batch) if skipping else 0
        if unblocked:
            event(logging.INFO, "standing_lanes_released", lanes=unblocked)
        self._reported_up_to = await repair.report_blocked(
            self._database, self._served(), self._reported_up_to, limit=_LANE_BATCH_SIZE
        )
        more = unblocked or self._repaired_up_to != ("", "") or self._reported_up_to != ("", 0)
        return self._jittered(1.0 if more else 6 * self._retention().sweep_s)

    def report_repaired(self, stranded: Sequence[tuple[str, str]]) -> None:
        """Counts and logs lanes that were stranded, and claims for their destinations."""
        self.repaired_count += len(stranded)
        for destination, entity_key in stranded:
            # An error, since claims and settles strand no lane: each event shows a bug.
            event(logging.ERROR, "lane_healed", destination=destination, entity_key=entity_key)
            self._engine.wake(destination)

    async def _expired_leases(self) -> tuple[list[FencingToken], float]:
        # A job that is younger than a lease cannot have an expired one.
        if (listing := await self._host.list_unfinished(self._store.lease_s)) is None:
            return await self._store.expired_leases(self._all(), limit=_MAX_EXPIRED_LEASES)
        # An earlier pass may have found leases that the listing does not have. They need their second check too.
        ids = {id_ for id_, _, _ in self._expired_s}
        ids.update(unfinished_jobs.expired_lease_ids(listing.jobs, self._destinations, limit=_MAX_EXPIRED_LEASES))
        left_out = [name for name in listing.excluded if name in self._destinations]
        if (self._engine.prefix_templates() or left_out) and (began_s := time.monotonic()) >= self._next_pass_s:
            try:
                # No listing has the jobs of the destinations that a prefix stands for.
                if self._engine.prefix_templates():
                    return await self._store.expired_leases(self._all(), limit=_MAX_EXPIRED_LEASES)
                ids.update(await self._store.expired_ids(left_out, limit=_MAX_EXPIRED_LEASES))
            finally:
                now_s = time.monotonic()
                self._next_pass_s = now_s + self._pass_cooldown.scaled_pause_s(_FULL_PASS_FACTOR, now_s - began_s)
        return await self._store.still_expired(sorted(ids)), 0.0

    async def _repair(self) -> tuple[list[tuple[str, str]], tuple[str, str]]:
        listing = await self._host.list_unfinished(0.0)
        listed = unfinished_jobs.stranded_lanes(listing.jobs)[:_LANE_BATCH_SIZE] if listing else []
        repaired = await repair.unblock_stranded(self._database, listed)
        if (listing and not listing.excluded) or self._host.rules_out_stranded():
            return repaired, ("", "")
        walked, up_to = await repair.repair_stranded(self._database, self._repaired_up_to, limit=_LANE_BATCH_SIZE)
        return [*repaired, *walked], up_to

    def _served(self) -> list[Destination]:
        return list(self._destinations.values())

    def _all(self) -> list[Destination]:
        return [*self._served(), *self._engine.prefix_templates()]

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
