"""One replica: the stages of the pipeline, connected, and the loops that run them.

A job passes claim → dispatch → deliver → settle. Beside that run the listener and the loops scout, beat, renew,
reclaim, heal, route, retain, replay and sample. Stages do not import each other: each gets what it needs of another
as a function. The methods `_on_claimed`, `_on_outcome` and `_on_settled` hand jobs from one stage to the next.
"""

import asyncio
import contextlib
import random
from collections.abc import Sequence
from typing import TYPE_CHECKING

from relay.config import Settings
from relay.database.connection.faults import ERRORS
from relay.database.connection.pool import Database
from relay.database.store.clock import Clock
from relay.database.store.fleet import Fleet
from relay.database.store.jobs import Store
from relay.http.sender import Sender
from relay.maintenance.gauges import Sampler
from relay.maintenance.replay import Replayer
from relay.maintenance.retention import Retainer
from relay.maintenance.routing import Router
from relay.maintenance.sweep import Sweeper
from relay.model.claim import Settled
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.notification import Command
from relay.pipeline.beat import Beat
from relay.pipeline.claim import Claimer
from relay.pipeline.deliver import Deliverer
from relay.pipeline.dispatch import Dispatcher
from relay.pipeline.flag import IdleFlag
from relay.pipeline.leases import LeaseKeeper
from relay.pipeline.listen import Listener
from relay.pipeline.scout import Scout
from relay.pipeline.settle import Settler
from relay.runtime.loop import Loop
from relay.runtime.shutdown import stop
from relay.telemetry.instruments import Sources
from relay.telemetry.tally import Tally

if TYPE_CHECKING:
    from relay.telemetry.traces import Traces  # imported only where spans are exported; see relay.telemetry.otlp


class Replica:
    """One replica. `locked_by` names it in leases, and `name` its connections; both are unique to this process."""

    def __init__(
        self,
        settings: Settings,
        destinations: Sequence[Destination],
        *,
        locked_by: str,
        name: str,
        database: Database,
        sender: Sender,
        traces: "Traces | None",
    ) -> None:
        replica, rng = settings.replica, random.Random()
        self._drain_s, self._grace_s, self._listens = replica.drain_s, replica.termination_grace_s, replica.notify
        self._database, self._traces = database, traces
        self._group = asyncio.TaskGroup()
        self._stop_requested = asyncio.Event()
        self._tally = Tally(each.name for each in destinations)
        #: The destinations that it serves, by name.
        self.destinations = {each.name: each for each in destinations}
        #: The database's clock, which dates signatures; compared before the first claim and with every sample.
        self.clock = Clock()
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.outdated = False
        #: How many destinations it serves.
        self.serves = len(destinations)
        #: Whether it has begun to claim.
        self.started = False

        keep_done = settings.retention.done_s > 0
        self._store = Store(database, locked_by=locked_by, lease_s=replica.lease_s, keep_done=keep_done)
        self._leases = LeaseKeeper(self._store, replica.lease_s)
        self._settler = Settler(self._store, on_settled=self._on_settled)
        self._flag = IdleFlag(self._store, notify=replica.notify, hears=lambda: self._listener.hears)
        self._dispatcher = Dispatcher(
            destinations,
            group=self._group,
            deliver=Deliverer(sender.send, rng, traces, epoch_s=self.clock.epoch_s).deliver,
            settle=self._on_outcome,
            remaining_s=self._leases.remaining_s,
            wake=lambda name: self._claimer.wake(name),  # noqa: PLW0108 - the claimer is made next
            payload_budget_bytes=replica.payload_budget_bytes,
            rng=rng,
        )
        self._claimer = Claimer(
            self._store,
            destinations,
            dispatcher=self._dispatcher,
            on_claimed=self._on_claimed,
            wake_loop=self.wake,
            flag=self._flag,
            poll_s=replica.poll_s,
            rng=rng,
        )
        self._add_loops(settings, destinations, locked_by, name, rng)

    def _add_loops(
        self, settings: Settings, destinations: Sequence[Destination], locked_by: str, name: str, rng: random.Random
    ) -> None:
        claimer, store, retention = self._claimer, self._store, settings.retention
        scout = Scout(store, self._flag, settings.replica, on_scouted=claimer.on_scouted, rng=rng)
        self._sweeper = Sweeper(
            store, destinations, retention, wake=claimer.wake, on_reclaimed=self._tally.reclaimed, rng=rng
        )
        self._retainer = Retainer(store, destinations, retention, wake=claimer.wake, rng=rng)
        self._fleet = Fleet(self._database, destinations, name=locked_by)
        beat = Beat(
            self._fleet,
            queues=lambda: self._dispatcher.queues,
            on_change=self._dispatcher.reconsider,
            on_routing_failure=lambda: self.wake("route"),
            idle=lambda: bool(self._flag.raised),
            clock=self.clock,
        )
        #: Reads the gauges that need a query, and compares the schema.
        self.sampler = Sampler(
            self._database, self._tally, locked_by=locked_by, clock=self.clock, every_s=2 * retention.sweep_s, rng=rng
        )
        self._listener = Listener(
            settings.database.current_listen_dsn,
            settings.database.current_dsn,
            on_notify=self._on_notify,
            on_gap=lambda: self.wake("scout"),
            connect_timeout_s=settings.database.connect_timeout_s,
            connection_max_age_s=settings.database.connection_max_age_s,
            name=f"{name} listen",
            rng=rng,
        )
        steps = {
            "claim": self._settler.hold_back(claimer.step),
            "scout": scout.step,
            "beat": beat.step,
            "settle": self._settler.step,
            "renew": self._leases.step,
            "reclaim": self._sweeper.reclaim,
            "heal": self._sweeper.repair_stranded,
            "route": Router(self._database, actor=locked_by).step,
            "retain": self._retainer.step,
            "replay": Replayer(self._database).step,
            "sample": self.sampler.step,
        }
        self.loops = {name: Loop(name, step, rng) for name, step in steps.items()}

    async def run(self) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        async with self._group as group:
            runs = {name: loop.run for name, loop in self.loops.items() if name != "beat"} | {"claim": self._claim}
            tasks = {name: group.create_task(run(), name=name) for name, run in runs.items()}
            if self._listens:
                tasks["listen"] = group.create_task(self._listener.run(), name="listen")
            self.started = True
            await self._stop_requested.wait()
            await stop(
                self.loops,
                tasks,
                dispatcher=self._dispatcher,
                settler=self._settler,
                sample=self.sampler.step,
                drain_s=self._drain_s,
                grace_s=self._grace_s,
            )

    def stop(self) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish. A second call cuts them off."""
        if self.stopping:
            self._dispatcher.cut_off()
        self._stop_requested.set()

    @property
    def stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stop_requested.is_set()

    def wake(self, loop: str) -> None:
        """Ends the wait before the next step of a loop."""
        self.loops[loop].wake()

    def configure(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        """Takes over these destinations and this retention; every other setting stays as it is."""
        retention = settings.retention
        self.serves = len(destinations)
        self._tally.configure(each.name for each in destinations)
        self.destinations.clear()
        self.destinations.update({each.name: each for each in destinations})
        self._dispatcher.configure(destinations)
        self._claimer.configure(destinations)
        self._store.keep_done = retention.done_s > 0
        self._sweeper.configure(destinations, retention)
        self._retainer.configure(destinations, retention)
        self._fleet.configure(destinations)
        self.sampler.every_s = 2 * retention.sweep_s
        for name in ("beat", "reclaim", "heal", "retain", "sample"):
            self.wake(name)

    def sources(self) -> Sources:
        """What the metrics are read from."""
        return Sources(
            tally=self._tally,
            leases_lost=lambda: self._leases.lost,
            lanes_healed=lambda: self._sweeper.repaired,
            slots=lambda: [queue.slots() for queue in self._dispatcher.queues.values()],
            behind_s=lambda: [(each.name, each.behind_s) for each in self.loops.values()],
            pool=self._database.pool,
            sample=lambda: self.sampler.gauges,
            sample_age_s=lambda: self.sampler.age_s,
            outdated=lambda: self.outdated,
            listening=lambda: self._listener.hears if self._listens else None,
            listen_failures=lambda: self._listener.failures,
            clock_offset_s=lambda: self.clock.offset_s,
        )

    async def _claim(self) -> None:
        """Runs the loops claim and beat; after that, tells the others that this replica starts no more jobs."""
        await asyncio.gather(self.loops["claim"].run(), self.loops["beat"].run())
        # A failure is harmless here: this replica's row and the idle flag both expire by themselves.
        with contextlib.suppress(*ERRORS):
            await self._fleet.leave(idle=bool(self._flag.raised))

    def _on_notify(self, payload: str) -> None:
        """Passes a NOTIFY on to the loop that it is meant for."""
        match payload:
            case Command.RESUME:
                self.wake("beat")
            case Command.REPLAY:
                self.wake("replay")
            case _:
                self._claimer.on_notify(payload)

    def _on_claimed(self, jobs: Sequence[Job], since_s: float) -> None:
        self._tally.claim(jobs, since_s)
        if self._traces is not None:
            self._traces.claimed(len(jobs), since_s)
        self._dispatch(jobs, since_s)

    def _dispatch(self, jobs: Sequence[Job], since_s: float) -> None:
        self._leases.add(jobs, since_s)
        self._dispatcher.accept(jobs)

    def _on_outcome(self, settlement: Settlement) -> None:
        self._tally.ended(settlement)
        self._settler.put(settlement)
        self.wake("settle")

    def _on_settled(self, batch: Sequence[Settlement], settled: Settled, since_s: float) -> None:
        self._tally.settle(batch, settled, since_s)
        if self._traces is not None:
            self._traces.settled(len(batch), since_s)
        self._leases.remove(settlement.job for settlement in batch)
        self._dispatch(settled.started, since_s)
        for name in set(settled.due):
            self._claimer.wake(name)
        if any(each.status == "pending" and each.charged for each in batch):
            self.wake("scout")  # it learns when the retries are due
