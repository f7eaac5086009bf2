"""Builds the loops of `relay.maintenance`, which clean up a database for all replicas."""

from collections.abc import Callable

from relay.database.clock import Clock
from relay.database.connection.pool import Database
from relay.discards.expiry import Discarder
from relay.discards.store import Discards
from relay.endpoints.maintenance import EndpointKeeper, Eraser
from relay.engine.claim.store import Store
from relay.engine.leases.sweep import Sweeper
from relay.engine.loops import Loops
from relay.engine.vacuum.marks import unfinished_since
from relay.maintenance.gauges import Sampler
from relay.maintenance.retention import Retainer
from relay.maintenance.routing import Router
from relay.model.loop import LoopName
from relay.model.served import ServedDestinations
from relay.replay.replayer import Replayer
from relay.runtime.process import Process
from relay.telemetry.tally import Tally


class Maintenance:
    """Adds its loops to `loops`. They call `wake` with each destination for which they have made a job due."""

    def __init__(
        self,
        process: Process,
        database: Database,
        clock: Clock,
        loops: Loops,
        *,
        destinations: ServedDestinations,
        tally: Tally,
        store: Store,
        discards: Discards,
        wake: Callable[[str], None],
    ) -> None:
        retention, policy = process.retention, process.endpoint_policy
        actor, rng = process.locked_by, process.rng
        #: Reads the gauges that need a query, and compares the schema.
        self.sampler = Sampler(
            database, tally, locked_by=actor, clock=clock, every_s=lambda: 2 * retention().sweep_s, rng=rng
        )
        self.sweeper = Sweeper(
            store,
            destinations,
            retention,
            from_mark=lambda age_s: unfinished_since(database, self.sampler.mark, older_than_s=age_s),
            wake=wake,
            on_reclaimed=tally.reclaimed,
            rng=rng,
            endpoints=policy.template if policy else None,
        )
        discarder = Discarder(discards, destinations, retention, rng=rng)
        loops.add(LoopName.RECLAIM, self.sweeper.reclaim)
        loops.add(LoopName.HEAL, self.sweeper.repair_stranded)
        loops.add(LoopName.EXPIRE, discarder.expire)
        loops.add(LoopName.SCAN, discarder.scan)
        loops.add(LoopName.ROUTE, Router(database, actor=actor).step)
        loops.add(LoopName.RETAIN, Retainer(database, destinations, retention, wake=wake, rng=rng).step)
        loops.add(LoopName.REPLAY, Replayer(database).step)
        loops.add(LoopName.SAMPLE, self.sampler.step)
        if policy is not None:
            keeper = EndpointKeeper(database, discards, policy, retention, actor=actor, rng=rng)
            loops.add(LoopName.ENDPOINT_HEAL, self.sweeper.repair_endpoints)
            loops.add(LoopName.ENDPOINT_CHORES, keeper.do_chores)
            loops.add(LoopName.ENDPOINT_LAPSE, keeper.end_lapsed)
            loops.add(LoopName.ENDPOINT_ERASURE, Eraser(database, policy, keeper.idle_s, actor=actor).step)
