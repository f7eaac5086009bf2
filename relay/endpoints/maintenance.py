"""Cleanup loops for endpoints, which keep tenants' data from growing without bound. Any replica can run them."""

import math
import random
import time
from collections.abc import Callable
from datetime import datetime

from relay.config.sections import RetentionSection
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.database.wake import notify_replicas
from relay.discards.store import DiscardStore
from relay.endpoints import bulk_retry
from relay.endpoints.erasure import ErasedTenant, erase_remaining
from relay.endpoints.scope import TenantScope
from relay.endpoints.store import SCAN_START
from relay.engine.engine import Engine
from relay.engine.lanes.repair import repair_stranded, skip_dead_holders
from relay.model.discard import Discard
from relay.model.endpoints import EndpointPolicy
from relay.model.loop import LoopName
from relay.rules.cooldown import Cooldown

_BATCH_SIZE = 500
_LANES_PER_BATCH = 1000
# After each batch, `LaneRepair` pauses for at least this multiple of the time that the batch took.
_REPAIR_PAUSE_FACTOR = 20
# The pause between checks for long-paused endpoints and old jobs, as a multiple of `sweep_s`.
_IDLE_FACTOR = 12
# The scan for old jobs restarts at this interval, to pick up jobs that it skipped as running, locked or scheduled.
_RESTART_S = 3_600.0
_RETRY_REASON = "its endpoint was retried or changed"


class EndpointMaintenance:
    """Implements the loops "endpoint_chores" (maintenance tasks) and "endpoint_lapse" (expiry).

    `actor` is recorded in the audit log when these loops disable an endpoint or retry a job.
    """

    def __init__(
        self,
        database: Database,
        discards: DiscardStore,
        policy: EndpointPolicy,
        retention: Callable[[], RetentionSection],
        *,
        actor: str,
        rng: random.Random,
    ) -> None:
        self._database = database
        self._discards = discards
        self._policy = policy
        self._retention = retention
        self._actor = actor
        self._rng = rng
        self._task_cursor = ""
        self._retry_scan: bulk_retry.RetryScan | None = None
        self._old_job_cursor = 0
        self._restart_s = 0.0

    async def run_tasks(self) -> float:
        """Runs one batch of an endpoint's maintenance tasks, which are rows of outbox.endpoint_chore.

        A task discards the jobs of a deleted endpoint, retries jobs, or unblocks the jobs behind dead letters after
        `on_dead` has changed to `skip`. The loop sleeps until a poll finds a task.
        """
        [rows] = await self._database.transact(("endpoint_chore", {"after": self._task_cursor}))
        if not rows:
            self._task_cursor = ""
            return math.inf
        [(name, on_dead, added, retry_asked_at)] = rows
        if on_dead is not None and retry_asked_at is not None:
            try:
                if await self._retry(name, retry_asked_at):
                    return 0.0
            except CONFLICT_ERRORS:
                # A job is locked. Keep the task for later, and move on so that other endpoints' tasks are not delayed.
                self._task_cursor = name
                return 0.0
        if on_dead is None:
            [jobs] = await self._database.transact(("endpoint_waiting", {"name": name, "limit": _BATCH_SIZE}))
            changed = len(
                await self._discards.discard([Discard(id_, name, key, "endpoint deleted") for id_, key in jobs])
            )
        else:
            changed = await skip_dead_holders(self._database, [name], limit=_BATCH_SIZE) if on_dead == "skip" else 0
        if not changed:
            await self._database.transact(("endpoint_chore_done", {"name": name, "added": added}))
            self._task_cursor = name
        return 0.0

    async def _retry(self, name: str, requested_at: datetime) -> bool:
        """Ends the backoff of the endpoint's next batch of jobs. Returns whether there may be more."""
        scan = self._retry_scan
        if scan is None or (scan.destination, scan.started_at) != (name, requested_at):
            scan = bulk_retry.RetryScan(name, requested_at)
        async with self._database.transaction() as transaction:
            batch = await bulk_retry.retry_batch(transaction, scan, actor=self._actor, why=_RETRY_REASON)
        self._retry_scan = batch.next_scan
        if batch.retried:
            await notify_replicas(self._database, [name])
        return batch.next_scan is not None

    async def expire(self) -> float:
        """Disables endpoints that have been paused for too long, and discards endpoint jobs past `discard_after_s`."""
        parameters = {"disable_after_s": self._policy.disable_after_s, "limit": _BATCH_SIZE, "actor": self._actor}
        [[(more,)]] = await self._database.transact(("endpoint_expire", parameters))
        began_s = time.monotonic()
        if await self._discard_old() or more:
            return time.monotonic() - began_s
        if began_s >= self._restart_s:
            self._old_job_cursor, self._restart_s = 0, began_s + min(_RESTART_S, self._policy.discard_after_s)
        return self.idle_s()

    def idle_s(self) -> float:
        """Returns the seconds to pause, with jitter, after a step that found no work."""
        return _IDLE_FACTOR * self._retention().sweep_s * self._rng.uniform(0.8, 1.2)

    async def _discard_old(self) -> bool:
        """Discards the next batch of expired jobs. Returns whether more may follow."""
        parameters = {"after": self._old_job_cursor, "age_s": self._policy.discard_after_s, "limit": _BATCH_SIZE}
        [old] = await self._database.transact(("endpoint_old_jobs", parameters))
        await self._discards.discard([Discard(r.id, r.destination, r.entity_key, "expired") for r in old if r.expired])
        self._old_job_cursor = max((row.id for row in old), default=self._old_job_cursor)
        return len(old) > _BATCH_SIZE // 2


class TenantEraser:
    """Completes unfinished tenant erasures one by one, then pauses for `idle_s`. `actor` goes into the audit log."""

    def __init__(self, database: Database, policy: EndpointPolicy, idle_s: Callable[[], float], *, actor: str) -> None:
        self._database = database
        self._policy = policy
        self._idle_s = idle_s
        self._actor = actor
        # The current or most recent erasure. `_erased_at` is None once its last step has run.
        self._tenant = ""
        self._erased_at: datetime | None = None
        self._total = ErasedTenant()

    async def step(self) -> float:
        """Erases the next batch of one tenant's jobs; returns the seconds until the next step."""
        if self._erased_at is None:
            self._tenant, self._erased_at = await self._next()
            self._total = ErasedTenant()
        if self._erased_at is None:
            return self._idle_s()
        scope = TenantScope(self._database, self._policy, self._tenant, self._actor)
        self._total = self._total.combine(await erase_remaining(scope, self._erased_at, self._total.cursor))
        if self._total.cursor is None:
            if not self._total.left:
                await self._database.transact(("erasure_done", {"tenant": self._tenant, "erased_at": self._erased_at}))
            self._erased_at = None
        return 0.0

    async def _next(self) -> tuple[str, datetime | None]:
        """Returns the next erasure that no longer waits for open transactions, or ("", None) if there is none."""
        [rows] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": []}))
        # Listing open transactions locks the server's lock tables, so do it only if an erasure is unfinished.
        if rows:
            [transactions] = await self._database.transact(("transactions", {}))
            still_open = [row.id for row in transactions]
            [rows] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": still_open}))
        return (rows[0].tenant, rows[0].erased_at) if rows else ("", None)


class LaneRepair:
    """Repairs endpoint lanes (per-entity job queues) whose first job is still blocked although no job precedes it.

    The scan is always throttled, because endpoints in an outage may have millions of lanes.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._up_to = ("", "")
        self._cooldown = Cooldown()

    async def step(self) -> float:
        """Checks the next lanes; returns the seconds until the next step."""
        engine, began_s = self._engine, time.monotonic()
        if not engine.host.rules_out_stranded():
            after = self._up_to if self._up_to[0] else (SCAN_START, "")
            stranded, self._up_to = await repair_stranded(
                engine.database, after, limit=_LANES_PER_BATCH, endpoints=True
            )
            engine.sweeper.report_repaired(stranded)
        cooldown_s = self._cooldown.scaled_pause_s(_REPAIR_PAUSE_FACTOR, time.monotonic() - began_s)
        return max(6 * engine.context.retention().sweep_s, cooldown_s) * engine.context.rng.uniform(0.8, 1.2)


def add_loops(engine: Engine, discards: DiscardStore, policy: EndpointPolicy) -> None:
    """Adds the loops of this module to those of `engine`."""
    context, database, loops = engine.context, engine.database, engine.loops
    maintenance = EndpointMaintenance(
        database, discards, policy, context.retention, actor=context.replica_name, rng=context.rng
    )
    loops.add(LoopName.ENDPOINT_REPAIR, LaneRepair(engine).step)
    loops.add(LoopName.ENDPOINT_CHORES, maintenance.run_tasks)
    loops.add(LoopName.ENDPOINT_LAPSE, maintenance.expire)
    loops.add(
        LoopName.ENDPOINT_ERASURE, TenantEraser(database, policy, maintenance.idle_s, actor=context.replica_name).step
    )
