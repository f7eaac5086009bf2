"""The pipeline's branch for the destinations of the configuration, whose limits the replicas share as a fleet."""

import time
from collections.abc import Callable, Sequence

from relay.databases import waking
from relay.databases.intake import Inlet
from relay.discards.store import Discards
from relay.discards.supersede import Superseder
from relay.engine.claim.loops import Claimer, Fronts, Glance, Scout
from relay.engine.claim.policy import ClaimPolicy
from relay.engine.dispatch.dispatcher import Stages
from relay.engine.fleet.heartbeat import Beat
from relay.engine.fleet.store import Fleet
from relay.engine.trunk import Trunk
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.loop import LoopName


class Configured:
    """Claims, dispatches and delivers the jobs of `Process.destinations`.

    `held_rows` returns how many dead rows vacuum cannot remove, and `own_findings` what is wrong with this replica.
    """

    def __init__(
        self,
        trunk: Trunk,
        discards: Discards,
        *,
        held_rows: Callable[[], float],
        own_findings: Callable[[], Sequence[object]],
    ) -> None:
        process, loops, store = trunk.process, trunk.loops, trunk.store
        destinations, payloads = trunk.destinations, process.configured_budgets.payloads
        self._loops = loops
        self._flag = trunk.flag
        stages = Stages(
            deliver=trunk.deliver_with(process.senders.configured),
            settle=trunk.settle,
            remaining_s=trunk.remaining_s,
            look_ahead=self._look_ahead,
        )
        self.dispatcher = process.junction.dispatcher
        self.inlet = Inlet(process.junction, trunk.name, stages, wake=lambda name: self.claims.wake(name))  # noqa: PLW0108 - the policy needs the inlet first
        self.claims: ClaimPolicy = ClaimPolicy(
            destinations,
            process.settings.replica,
            dispatcher=self.inlet,
            flag=trunk.flag,
            wake_claim=lambda: loops.wake(LoopName.CLAIM),
            clock=time.monotonic,
            rng=process.rng,
        )
        self._superseder = Superseder(discards, on_seen=self.dispatcher.on_seen)
        self._fleet = Fleet(trunk.database, destinations, name=process.locked_by, reported=trunk.reported)
        self.beat = self._beat(trunk, own_findings)
        claimer = Claimer(store, self.claims, on_claimed=trunk.on_claimed)
        scout = Scout(store, self.claims, fronts=Fronts(trunk.database, destinations), held_rows=held_rows)
        loops.add(LoopName.CLAIM, trunk.claiming(payloads.counted(claimer.step)))
        loops.add(LoopName.SCOUT, scout.step)
        loops.add(LoopName.GLANCE, Glance(store, self.claims, crowded=lambda: self.dispatcher.slots.crowded).step)
        loops.add(LoopName.BEAT, self.beat.step)
        loops.add(LoopName.SUPERSEDE, self._superseder.step)

    async def leave_fleet(self) -> None:
        """Tells the other replicas that this one starts no more jobs."""
        await self._fleet.leave(idle=self._flag.raised)

    def _beat(self, trunk: Trunk, own_findings: Callable[[], Sequence[object]]) -> Beat:
        return Beat(
            self._fleet,
            queues=lambda: self.dispatcher.queues,
            on_change=self.dispatcher.reconsider,
            wake=self._loops.wake,
            idle=lambda: self._flag.raised,
            clock=trunk.clock,
            database=trunk.name,
            proxy_fault=trunk.process.senders.proxy_fault,
            own_findings=own_findings,
            fingerprint_after_s=waking.FINGERPRINT_AFTER_S if trunk.process.settings.database.sleeps else 0.0,
            times_commit=lambda: self._flag.needs_measurement,
            on_measured=self._flag.on_measured,
        )

    def _look_ahead(self, job: Job, destination: Destination) -> None:
        self._superseder.put(job, destination)
        self._loops.wake(LoopName.SUPERSEDE)
