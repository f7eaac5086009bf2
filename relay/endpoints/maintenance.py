"""The loops that clean up after tenants, so that nothing grows for ever. Any replica may do their work for all."""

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
# The repair of lanes pauses at least so many times as long as a step takes.
_REPAIR_PAUSE_FACTOR = 20
# The pause between two checks for long pauses and old jobs is this many times `sweep_s`.
_IDLE_FACTOR = 12
# Old jobs that were running, locked or scheduled are passed over until the search starts again at the oldest job.
_RESTART_S = 3_600.0
_WHY_RETRIED = "its endpoint was retried or changed"


class EndpointMaintenance:
    """The steps of the loops "endpoint_chores" and "endpoint_lapse".

    The audit log names `actor` for an endpoint that they disable, and for a job that they retry.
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
        self._chores_up_to = ""
        self._retrying: bulk_retry.RetryScan | None = None
        self._read_up_to = 0
        self._restart_s = 0.0

    async def run_tasks(self) -> float:
        """Discards jobs of a deleted endpoint, retries jobs, or unblocks lanes after `on_dead` has become `skip`.

        Each of these maintenance tasks is a row of outbox.endpoint_chore. The loop sleeps until a poll finds one.
        """
        [found] = await self._database.transact(("endpoint_chore", {"after": self._chores_up_to}))
        if not found:
            self._chores_up_to = ""
            return math.inf
        [(name, on_dead, added, retry_asked_at)] = found
        if on_dead is not None and retry_asked_at is not None:
            try:
                if await self._retry(name, retry_asked_at):
                    return 0.0
            except CONFLICT_ERRORS:
                # The task stays, and the tasks of other endpoints do not wait for the locked job.
                self._chores_up_to = name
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
            self._chores_up_to = name
        return 0.0

    async def _retry(self, name: str, asked_at: datetime) -> bool:
        """Makes the next batch of jobs due. Returns whether there may be more."""
        walk = self._retrying
        if walk is None or (walk.destination, walk.started_at) != (name, asked_at):
            walk = bulk_retry.RetryScan(name, asked_at)
        async with self._database.transaction() as transaction:
            batch = await bulk_retry.retry_batch(transaction, walk, actor=self._actor, why=_WHY_RETRIED)
        self._retrying = batch.next_scan
        if batch.retried:
            await notify_replicas(self._database, [name])
        return batch.next_scan is not None

    async def expire(self) -> float:
        """Disables endpoints that were paused for too long, and discards their oldest jobs."""
        lapse = {"disable_after_s": self._policy.disable_after_s, "limit": _BATCH_SIZE, "actor": self._actor}
        [[(more,)]] = await self._database.transact(("endpoint_expire", lapse))
        began_s = time.monotonic()
        if await self._discard_old() or more:
            return time.monotonic() - began_s
        if began_s >= self._restart_s:
            self._read_up_to, self._restart_s = 0, began_s + min(_RESTART_S, self._policy.discard_after_s)
        return self.idle_s()

    def idle_s(self) -> float:
        """Returns the pause of a loop that has found no work."""
        return _IDLE_FACTOR * self._retention().sweep_s * self._rng.uniform(0.8, 1.2)

    async def _discard_old(self) -> bool:
        """Discards the next batch of expired jobs. Returns whether more may follow."""
        parameters = {"after": self._read_up_to, "age_s": self._policy.discard_after_s, "limit": _BATCH_SIZE}
        [old] = await self._database.transact(("endpoint_old_jobs", parameters))
        await self._discards.discard([Discard(r.id, r.destination, r.entity_key, "expired") for r in old if r.expired])
        self._read_up_to = max((row.id for row in old), default=self._read_up_to)
        return len(old) > _BATCH_SIZE // 2


class TenantEraser:
    """Takes the unfinished erasures in turn, and then pauses for `idle_s`. The audit log names `actor`."""

    def __init__(self, database: Database, policy: EndpointPolicy, idle_s: Callable[[], float], *, actor: str) -> None:
        self._database = database
        self._policy = policy
        self._idle_s = idle_s
        self._actor = actor
        # The erasure that was taken last. `_erased_at` becomes None after its last step.
        self._tenant = ""
        self._erased_at: datetime | None = None
        self._total = ErasedTenant()

    async def step(self) -> float:
        """Handles the next jobs of one tenant; returns the seconds until the next step."""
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
        """Returns the next erasure whose open transactions have ended, or ("", None) after the last."""
        [found] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": []}))
        # Listing the transactions takes the server's lock tables, so an idle replica does not.
        if found:
            [transactions] = await self._database.transact(("transactions", {}))
            still_open = [row.id for row in transactions]
            [found] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": still_open}))
        return (found[0].tenant, found[0].erased_at) if found else ("", None)


class LaneRepair:
    """Advances the stranded lanes of endpoints, whose next job is blocked although no job runs before it.

    It never hurries, since endpoints in an outage may have millions of lanes.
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
    keeper = EndpointMaintenance(
        database, discards, policy, context.retention, actor=context.replica_name, rng=context.rng
    )
    loops.add(LoopName.ENDPOINT_REPAIR, LaneRepair(engine).step)
    loops.add(LoopName.ENDPOINT_CHORES, keeper.run_tasks)
    loops.add(LoopName.ENDPOINT_LAPSE, keeper.expire)
    loops.add(LoopName.ENDPOINT_ERASURE, TenantEraser(database, policy, keeper.idle_s, actor=context.replica_name).step)
