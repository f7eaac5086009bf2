"""One replica: the stages of the pipeline, connected, and the loops that run them.

A job passes claim → dispatch → deliver → settle. Beside that run the listener and the loops scout, glance, beat,
renew, supersede, reclaim, heal, expire, scan, route, retain, replay and sample. Stages do not import each other: each
gets what it needs of another as a function. The methods `_on_claimed`, `_on_outcome` and `_on_settled` hand jobs from
one stage to the next. With the section `endpoints`, `relay.runtime.endpoints` adds a second claim and dispatch.

A reload changes the settings and `destinations` here, and the parts ask for them when they need them.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from relay.config import Settings
from relay.config.sections import RetentionSection
from relay.database.connection.faults import ERRORS
from relay.database.connection.pool import Database
from relay.database.store.clock import Clock
from relay.database.store.discards import Discards
from relay.database.store.fleet import Fleet
from relay.database.store.jobs import Store
from relay.database.store.marks import unfinished_since
from relay.http.sender import Sender
from relay.maintenance.discarding import Discarder
from relay.maintenance.endpoints import EndpointKeeper
from relay.maintenance.erasures import Eraser
from relay.maintenance.gauges import Sampler
from relay.maintenance.replay import Replayer
from relay.maintenance.retention import Retainer
from relay.maintenance.routing import Router
from relay.maintenance.sweep import Sweeper
from relay.model.claim import Settled
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.discard import Discarded
from relay.model.endpoint import is_endpoint
from relay.model.notification import Command
from relay.model.served import ServedDestinations
from relay.pipeline.beat import Beat
from relay.pipeline.claim.claimer import Claimer
from relay.pipeline.claim.flag import IdleFlag
from relay.pipeline.claim.fronts import Fronts
from relay.pipeline.claim.glance import Glance
from relay.pipeline.claim.policy import ClaimPolicy
from relay.pipeline.claim.scout import Scout
from relay.pipeline.deliver import Deliverer
from relay.pipeline.dispatch import Deliver, Dispatcher
from relay.pipeline.leases import LeaseKeeper
from relay.pipeline.listen import Listener
from relay.pipeline.settle import Settler
from relay.pipeline.supersede import Superseder
from relay.runtime.endpoints import Endpoints
from relay.runtime.loop import Loop
from relay.runtime.shutdown import stop
from relay.telemetry.instruments import Connections, Sources
from relay.telemetry.tally import Tally

if TYPE_CHECKING:
    from relay.telemetry.traces import Traces  # imported only where spans are exported; see relay.telemetry.otlp


# A stopping replica leaves the fleet once these loops have ended.
_CLAIMING = ("claim", "endpoint_claim", "beat")


class Replica:
    """One replica. `locked_by` names it in leases, and `name` its connections; both are unique to this process.

    It needs an `endpoint_sender` if the settings have the section `endpoints`.
    """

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
        endpoint_sender: Sender | None = None,
    ) -> None:
        #: The destinations that it serves. Every part of the replica asks this one object.
        self.destinations = ServedDestinations(destinations)
        #: The database's clock, which dates signatures; compared before the first claim and with every sample.
        self.clock = Clock()
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.outdated = False
        #: Whether it has begun to claim.
        self.started = False
        self._settings = settings
        self._database = database
        self._senders = [each for each in (sender, endpoint_sender) if each is not None]
        self._traces = traces
        self._group = asyncio.TaskGroup()
        self._stop_requested = asyncio.Event()
        self._tally = Tally(self.destinations)
        self.destinations.watch(self._tally.add)
        self.destinations.watch(lambda _names: sender.configure(self.destinations.values()))
        rng = random.Random()

        # The pipeline
        lease_s, policy = settings.replica.lease_s, settings.resolved_endpoints()
        keep_done = settings.retention.done_s > 0
        payload_budget_bytes = settings.replica.payload_budget_bytes // len(self._senders)
        flag = IdleFlag(notify=settings.replica.notify, hears=lambda: self._listener.hears)
        self._store = Store(
            database,
            locked_by=locked_by,
            lease_s=lease_s,
            keep_done=keep_done,
            endpoints=policy,
            on_unread=self._on_unread,
        )
        self._leases = LeaseKeeper(self._store, lease_s)
        self._settler = Settler(self._store, on_settled=self._on_settled)
        self._dispatcher = Dispatcher(
            self.destinations,
            group=self._group,
            deliver=self._deliver_with(sender, rng),
            settle=self._on_outcome,
            remaining_s=self._leases.remaining_s,
            wake=self._wake_destination,
            look_ahead=self._look_ahead,
            payload_budget_bytes=payload_budget_bytes,
            connection_budget=sender.pool.size,
            rng=rng,
        )
        discards = Discards(database, on_discarded=self._on_discarded)
        self._superseder = Superseder(discards, on_seen=self._dispatcher.on_seen)
        self._claim_policy = ClaimPolicy(
            self.destinations,
            settings.replica,
            dispatcher=self._dispatcher,
            flag=flag,
            wake_claim=lambda: self.wake("claim"),
            wake_scout=lambda: self.wake("scout"),
            clock=time.monotonic,
            rng=rng,
        )
        claimer = Claimer(self._store, self._claim_policy, on_claimed=self._on_claimed)
        fronts = Fronts(database, self.destinations)
        scout = Scout(self._store, self._claim_policy, fronts=fronts, held_rows=lambda: self.sampler.held_rows)
        self._listener = Listener(
            settings.database.current_listen_dsn,
            settings.database.current_dsn,
            on_notify=self._on_notify,
            on_gap=self._on_gap,
            connect_timeout_s=settings.database.connect_timeout_s,
            connection_max_age_s=settings.database.connection_max_age_s,
            name=f"{name} listen",
            rng=rng,
        )
        self._fleet = Fleet(database, self.destinations, name=locked_by)
        beat = Beat(
            self._fleet,
            queues=lambda: self._dispatcher.queues,
            on_change=self._dispatcher.reconsider,
            on_routing_failure=lambda: self.wake("route"),
            on_expiring=lambda: self.wake("expire"),
            idle=lambda: self._claim_policy.idle,
            clock=self.clock,
        )

        # Maintenance
        self._sweeper = Sweeper(
            self._store,
            self.destinations,
            self._retention,
            from_mark=lambda age_s: unfinished_since(database, self.sampler.mark, older_than_s=age_s),
            wake=self._wake_destination,
            on_reclaimed=self._tally.reclaimed,
            rng=rng,
            endpoints=policy.template if policy else None,
        )
        discarder = Discarder(discards, self.destinations, self._retention, rng=rng)
        retainer = Retainer(database, self.destinations, self._retention, wake=self._wake_destination, rng=rng)
        #: Reads the gauges that need a query, and compares the schema.
        self.sampler = Sampler(
            database,
            self._tally,
            locked_by=locked_by,
            clock=self.clock,
            every_s=lambda: 2 * self._retention().sweep_s,
            rng=rng,
        )

        steps = {
            "claim": self._settler.hold_back(claimer.step),
            "scout": scout.step,
            "glance": Glance(self._store, self._claim_policy, crowded=lambda: self._dispatcher.slots.crowded).step,
            "beat": beat.step,
            "settle": self._settler.step,
            "renew": self._leases.step,
            "supersede": self._superseder.step,
            "reclaim": self._sweeper.reclaim,
            "heal": self._sweeper.repair_stranded,
            "expire": discarder.expire,
            "scan": discarder.scan,
            "route": Router(database, actor=locked_by).step,
            "retain": retainer.step,
            "replay": Replayer(database).step,
            "sample": self.sampler.step,
        }

        # Endpoints
        self._endpoints: Endpoints | None = None
        if policy is not None and endpoint_sender is not None:
            self._endpoints = Endpoints(
                policy,
                settings.replica,
                database=database,
                store=self._store,
                flag=flag,
                group=self._group,
                deliver=self._deliver_with(endpoint_sender, rng),
                on_claimed=self._on_claimed,
                settle=self._on_outcome,
                remaining_s=self._leases.remaining_s,
                wake_loop=self.wake,
                epoch_s=self.clock.epoch_s,
                payload_budget_bytes=payload_budget_bytes,
                connection_budget=endpoint_sender.pool.size,
                congested=lambda: endpoint_sender.handshakes.waiting > 0,
                rng=rng,
            )
            keeper = EndpointKeeper(database, discards, policy, self._retention, actor=locked_by, rng=rng)
            steps |= {
                "endpoint_claim": self._settler.hold_back(self._endpoints.claim),
                "endpoint_scout": self._endpoints.scout,
                "endpoint_heal": self._sweeper.repair_endpoints,
                "endpoint_chores": keeper.do_chores,
                "endpoint_lapse": keeper.end_lapsed,
                "endpoint_erasure": Eraser(database, policy, keeper.idle_s, actor=locked_by).step,
            }
        self._dispatchers = [self._dispatcher, *([self._endpoints.dispatcher] if self._endpoints else [])]
        self.loops = {name: Loop(name, step, rng) for name, step in steps.items()}

    async def run(self) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        async with self._group as group:
            runs = {name: loop.run for name, loop in self.loops.items() if name not in _CLAIMING}
            runs["claim"] = self._claim
            tasks = {name: group.create_task(run(), name=name) for name, run in runs.items()}
            if self._settings.replica.notify:
                tasks["listen"] = group.create_task(self._listener.run(), name="listen")
            self.started = True
            await self._stop_requested.wait()
            await stop(
                self.loops,
                tasks,
                dispatchers=self._dispatchers,
                senders=self._senders,
                settler=self._settler,
                sample=self.sampler.step,
                drain_s=self._settings.replica.drain_s,
                grace_s=self._settings.replica.termination_grace_s,
            )

    def stop(self) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish. A second call cuts them off."""
        for dispatcher in self._dispatchers if self.stopping else ():
            dispatcher.cut_off()
        self._stop_requested.set()

    @property
    def stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stop_requested.is_set()

    @property
    def has_endpoints(self) -> bool:
        """Whether it serves the endpoints of tenants."""
        return self._endpoints is not None

    def wake(self, loop: str) -> None:
        """Ends the wait before the next step of a loop. What the scout has to know may concern endpoints too."""
        self.loops[loop].wake()
        if loop == "scout" and self._endpoints is not None:
            self._endpoints.poll_in(0.0)

    def configure(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        """Uses these settings and destinations from now on.

        The sections that need a restart must be those that the replica started with (`relay.config.changes.live`).
        """
        self._settings = settings
        self._store.keep_done = settings.retention.done_s > 0
        self.destinations.replace(destinations)
        # These loops ask for the configuration in each step, and their pauses may be long.
        for name in ("beat", "reclaim", "heal", "scan", "retain", "sample"):
            self.wake(name)

    def sources(self) -> Sources:
        """What the metrics are read from."""
        return Sources(
            tally=self._tally,
            leases_lost=lambda: self._leases.lost,
            lanes_healed=lambda: self._sweeper.repaired,
            slots=lambda: [queue.slots() for queue in self._dispatcher.queues.values()],
            connections=self._connections,
            behind_s=lambda: [(each.name, each.behind_s) for each in self.loops.values()],
            pool=self._database.pool,
            sample=lambda: self.sampler.gauges,
            sample_age_s=lambda: self.sampler.age_s,
            outdated=lambda: self.outdated,
            listening=lambda: self._listener.hears if self._settings.replica.notify else None,
            listen_failures=lambda: self._listener.failures,
            clock_offset_s=lambda: self.clock.offset_s,
            endpoints_cached=lambda: len(self._endpoints.cache) if self._endpoints else 0,
            endpoints_unusable=lambda: self._endpoints.cache.unusable if self._endpoints else 0,
        )

    async def _claim(self) -> None:
        """Runs the claims and the beat; after that, tells the others that this replica starts no more jobs."""
        await asyncio.gather(*(self.loops[name].run() for name in _CLAIMING if name in self.loops))
        # A failure is harmless here: this replica's row and the idle flag both expire by themselves.
        with contextlib.suppress(*ERRORS):
            await self._fleet.leave(idle=self._claim_policy.idle)

    def _deliver_with(self, sender: Sender, rng: random.Random) -> Deliver:
        epoch_s, remaining_s = self.clock.epoch_s, self._leases.remaining_s
        return Deliverer(sender.send, rng, self._traces, epoch_s=epoch_s, remaining_s=remaining_s).deliver

    def _connections(self) -> Connections:
        pools, handshakes = [each.pool for each in self._senders], [each.handshakes for each in self._senders]
        return Connections(
            budget=sum(each.size for each in pools),
            busy=sum(each.busy for each in pools),
            idle=sum(len(each.idle) for each in pools),
            waiting=self._dispatcher.slots.waiting,
            waiting_handshakes=sum(each.waiting for each in handshakes),
            full_handshakes=sum(each.full for each in handshakes),
            resumed_handshakes=sum(each.resumed for each in handshakes),
        )

    def _retention(self) -> RetentionSection:
        return self._settings.retention

    def _wake_destination(self, name: str) -> None:
        if self._endpoints is not None and is_endpoint(name):
            self._endpoints.wake(name)
        else:
            self._claim_policy.wake(name)

    def _on_gap(self) -> None:
        self.wake("scout")
        if self._endpoints is not None:
            self._endpoints.on_gap()

    def _on_notify(self, payload: str) -> None:
        """Passes a NOTIFY on to the loop that it is meant for."""
        match payload:
            case Command.RESUME:
                self.wake("beat")
            case Command.REPLAY:
                self.wake("replay")
            case _:
                self._claim_policy.on_notify(payload)
                if is_endpoint(payload):
                    self._wake_destination(payload)

    def _on_claimed(self, jobs: Sequence[Job], since_s: float) -> None:
        self._tally.claim(jobs, since_s)
        if self._traces is not None:
            self._traces.claimed(len(jobs), since_s)
        self._dispatch(jobs, since_s)

    def _dispatch(self, jobs: Sequence[Job], since_s: float) -> None:
        self._leases.add(jobs, since_s)
        if self._endpoints is not None:
            self._endpoints.accept([job for job in jobs if is_endpoint(job.destination)])
            jobs = [job for job in jobs if not is_endpoint(job.destination)]
        self._dispatcher.accept(jobs)

    def _look_ahead(self, job: Job, destination: Destination) -> None:
        self._superseder.put(job, destination)
        self.wake("supersede")

    def _on_discarded(self, jobs: Sequence[Discarded]) -> None:
        self._tally.discarded(jobs)
        if self._traces is not None:
            self._traces.discarded(jobs)

    def _on_outcome(self, settlement: Settlement) -> None:
        self._tally.ended(settlement)
        if self._settler.put(settlement):
            self.wake("settle")

    def _on_unread(self, locked_by: str) -> None:
        self._settler.put_unread(locked_by)
        self.wake("settle")

    def _on_settled(self, batch: Sequence[Settlement], settled: Settled, since_s: float) -> None:
        self._tally.settle(batch, settled, since_s)
        if self._traces is not None:
            self._traces.settled(len(batch), since_s)
        self._on_discarded(settled.discarded)
        self._leases.remove(settlement.job for settlement in batch)
        self._dispatch(settled.started, since_s)
        for name in set(settled.due):
            self._wake_destination(name)
        if any(each.status == "pending" and each.charged for each in batch):
            self.wake("scout")  # it learns when the retries are due
        if settled.probe_in_s is not None and self._endpoints is not None:
            self._endpoints.poll_in(settled.probe_in_s)
