"""Connects the stages for one source of jobs, and hands each job from one stage to the next.

The stages do not call each other directly: each gets what it needs of another as a function or a protocol.
"""

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from relay.config.sections import ReplicaSection, RetentionSection
from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database
from relay.database.statements import Statement
from relay.engine.claim.idle_flag import IdleFlag, NotifyLocks
from relay.engine.claim.loops import Claimer
from relay.engine.claim.notify import IdleFlagWriter
from relay.engine.claim.policy import ClaimPolicy
from relay.engine.claim.store import ClaimStore
from relay.engine.deliver.attempt import Deliverer, Send
from relay.engine.dispatch.budgets import PayloadBudget
from relay.engine.dispatch.dispatcher import Deliver
from relay.engine.host import Host
from relay.engine.lease_owner import LeaseOwner
from relay.engine.leases.keeper import LeaseKeeper
from relay.engine.leases.store import LeaseStore
from relay.engine.leases.sweep import Sweeper
from relay.engine.loops import Loops, Step
from relay.engine.retries.scheduler import RetryHistory, RetryScheduler
from relay.engine.settle.settler import Settler
from relay.engine.settle.store import SettleStore
from relay.model.claim import ReclaimedJob, SettleResult
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.discard import DiscardedJob
from relay.model.loop import LoopName
from relay.model.notification import NotifyCommand
from relay.model.served import ServedDestinations
from relay.telemetry.counters import Counters

if TYPE_CHECKING:
    # Imported where spans are made; see relay.telemetry.otlp.
    from relay.telemetry.traces import Traces


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineContext:
    """What the engines of one process share."""

    #: Names the replica in leases; unique to this process.
    replica_name: str
    replica: ReplicaSection
    #: Returns the section `retention`, which a reload may change.
    retention: Callable[[], RetentionSection]
    rng: random.Random
    traces: "Traces | None"
    #: The databases of one server share a lock for NOTIFY, so their producers are counted together.
    notify_locks: NotifyLocks
    #: Sees each outcome before it is written.
    on_outcome: Callable[[Settlement], None]
    #: What the process knows for the rules of retries.
    retry_history: RetryHistory = field(default_factory=RetryHistory)
    #: Whether the process exits when no job is due.
    until_idle: bool = False


class DestinationGroup(Protocol):
    """Destinations that have a claim policy and a dispatcher of their own, and so cannot delay those of another group.

    `relay.engine.configured_group` has the group of the configuration's destinations. A feature may add another.
    """

    #: Whether a dead letter is a warning for the operator, and not only a line in the log.
    warns_on_dead_letter: bool
    #: Templates for the group's destinations that are not in `Engine.destinations`. A template's name is a prefix of
    #: their names, and the sweep takes their retry policy from it.
    prefix_templates: Sequence[Destination]

    def serves(self, name: str) -> bool:
        """Whether the destination of this name belongs to the group. The group that was added last is asked first."""

    def wake(self, name: str) -> None:
        """Claims for one of its destinations at once, since a job may be due."""

    def on_notify(self, name: str) -> None:
        """Claims for one of its destinations, whose job was announced to all replicas."""

    def poll_in(self, wait_s: float) -> None:
        """Polls for due jobs after `wait_s` seconds at the latest."""

    def on_missed_notify(self) -> None:
        """Looks for the jobs whose NOTIFY may have been missed."""

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes leased jobs of its destinations, and calls `Engine.settle` for each of them sooner or later."""

    def health_statements(self, settlements: Sequence[Settlement]) -> Sequence[Statement]:
        """Returns the statements that the group adds to the transaction of a settle; see `SettleStore`."""


class Engine:
    """The part of the engine that all destinations of one source share: statements, leases, settles and the sweep.

    Add a `ConfiguredGroup` to `groups`, and then start `loops`.

    `source` is the name of the database, or empty if the replica has only one. `sleeps` says that the replica
    disconnects while the source has no work.
    """

    def __init__(
        self,
        context: EngineContext,
        database: Database,
        destinations: ServedDestinations,
        host: Host,
        *,
        database_name: str,
        counters: Counters,
        can_sleep: bool = False,
    ) -> None:
        self.context = context
        self.database = database
        #: The configured destinations.
        self.destinations = destinations
        self.host = host
        self.database_name = database_name
        self.groups: list[DestinationGroup] = []
        #: The database's clock, which dates signatures. Compare it before the first claim.
        self.clock = DatabaseClock()
        self.loops = loops = Loops(context.rng)
        self._tally = counters
        self._traces = context.traces

        owner = LeaseOwner(
            database, context.replica_name, float(context.replica.lease_s), database_name, self._on_unread
        )
        self.claim_store, lease_store = ClaimStore(owner), LeaseStore(owner)
        self.retries = RetryScheduler(
            database,
            context.retry_history,
            database_name=database_name,
            can_sleep=can_sleep,
            until_idle=context.until_idle,
            get_destination=self._settings_of,
            wake_loop=lambda: loops.wake(LoopName.RECOVER),
            on_due=self._on_retries_due,
        )
        self.settle_store = SettleStore(
            owner,
            keep_done=context.retention().done_s > 0,
            health_statements=lambda batch: [
                statement for each in self.groups for statement in each.health_statements(batch)
            ],
        )
        self.settler = Settler(
            self.settle_store,
            on_settled=self._on_settled,
            warns_on_dead_letter=lambda name: self._group_of(name).warns_on_dead_letter,
        )
        self.leases = LeaseKeeper(lease_store, owner.lease_s, self.settler.settling_tokens, self.clock.last_jump_s)
        self.sweeper = Sweeper(lease_store, destinations, context.retention, engine=self, host=host, rng=context.rng)
        self.idle_flag = IdleFlag(
            notify=context.replica.notify,
            is_listening=host.is_listening,
            locks=context.notify_locks,
            wake=lambda: loops.wake(LoopName.FLAG),
            wake_heartbeat=lambda: loops.wake(LoopName.HEARTBEAT),
        )
        loops.add(LoopName.SETTLE, self.settler.step)
        loops.add(LoopName.RENEW, self.leases.step)
        loops.add(LoopName.RECOVER, self.retries.step)
        loops.add(LoopName.RECLAIM, self.sweeper.reclaim)
        loops.add(LoopName.REPAIR, self.sweeper.repair_stranded)
        loops.add(
            LoopName.FLAG, IdleFlagWriter(self.claim_store, self.idle_flag, on_cleared=self.on_missed_notify).step
        )

    # What a group builds its stages from

    def make_claim_step(self, policy: ClaimPolicy, payloads: PayloadBudget) -> Step:
        """Returns the step of a loop that claims as `policy` asks.

        The step first waits while too many outcomes are unwritten. If this machine's time has jumped, it also reads the
        database's clock again, since the claimed jobs will be signed with it.
        """
        claim = payloads.track_claims(Claimer(self.claim_store, policy, on_claimed=self._on_claimed).step)

        async def step() -> float:
            if self.clock.has_jumped():
                await self.clock.synchronize(self.database)
            return await claim()

        return self.settler.apply_backpressure(step)

    def make_deliver(self, send: Send) -> Deliver:
        """Returns the function that makes one attempt through `send`."""
        deliverer = Deliverer(
            send,
            self.context.rng,
            self._traces,
            clock=self.clock,
            leases=self.leases,
            retries=self.retries,
            counters=self._tally,
        )
        return deliverer.deliver

    # What makes a group claim or poll

    def wake(self, name: str) -> None:
        """Claims for a destination at once, since a job may be due."""
        self._group_of(name).wake(name)

    def on_notify(self, payload: str) -> None:
        """Passes on a NOTIFY, whose payload is a `NotifyCommand` or the name of a destination that has a new job."""
        match payload:
            case NotifyCommand.RESUME:
                self.loops.wake(LoopName.HEARTBEAT)
            case NotifyCommand.IDLE_CLEARED:
                self.idle_flag.on_cleared_by_peer(time.monotonic())
            case NotifyCommand.POLL:
                self._poll()
            case _:
                self._group_of(payload).on_notify(payload)

    def on_missed_notify(self) -> None:
        """Looks for the jobs whose NOTIFY may have been missed."""
        for each in self.groups:
            each.on_missed_notify()

    def _poll(self) -> None:
        for each in self.groups:
            each.poll_in(0.0)

    def _on_retries_due(self, name: str) -> None:
        self.wake(name)
        self._group_of(name).poll_in(0.0)  # some may become due only in a few seconds

    def _settings_of(self, name: str) -> Destination | None:
        return self.destinations.get(name) or next(iter(self._group_of(name).prefix_templates), None)

    def prefix_templates(self) -> Sequence[Destination]:
        """Returns the `prefixes` of all groups."""
        return [prefix for each in self.groups for prefix in each.prefix_templates]

    def _group_of(self, name: str) -> DestinationGroup:
        return next(each for each in reversed(self.groups) if each.serves(name))

    # The way of a job, from its claim to its settle

    def _on_claimed(self, jobs: Sequence[Job], sent_s: float) -> None:
        self._tally.record_claim(jobs, sent_s)
        if self._traces is not None:
            self._traces.record_claim(len(jobs), sent_s)
        self._dispatch(jobs, sent_s)

    def _dispatch(self, jobs: Sequence[Job], sent_s: float) -> None:
        """Records the leases of the jobs that a statement has started, and hands each job to its group."""
        self.leases.add(jobs, sent_s)
        configured, *added = self.groups
        for group in reversed(added):
            group.accept([job for job in jobs if group.serves(job.destination)])
            jobs = [job for job in jobs if not group.serves(job.destination)]
        configured.accept(jobs)

    def settle(self, settlement: Settlement) -> None:
        """Queues the outcome of a claimed job, which the loop "settle" writes with the next batch."""
        self._tally.record_attempt(settlement)
        self.context.on_outcome(settlement)
        if self.settler.put(settlement):
            self.loops.wake(LoopName.SETTLE)

    def _on_settled(self, batch: Sequence[Settlement], settled: SettleResult, sent_s: float) -> None:
        self._tally.record_settle(batch, settled, sent_s)
        if self._traces is not None:
            self._traces.record_settle(len(batch), sent_s)
        self.on_discarded(settled.discarded)
        self.leases.remove(settlement.job for settlement in batch)
        self._dispatch(settled.started, sent_s)
        for name in set(settled.due):
            self.wake(name)
        self.retries.on_settled(batch, settled.recovered_s)
        if any(
            each.status == "pending" and (each.counts_as_attempt or each.throttled or each.job.early) for each in batch
        ):
            self._poll()  # a poll learns when the retries are due
        if settled.probe_in_s is not None:
            name = next(each.job.destination for each in batch if each.health)
            self._group_of(name).poll_in(settled.probe_in_s)

    def _on_unread(self, locked_by: str) -> None:
        self.settler.put_unacked_claim(locked_by)
        self.loops.wake(LoopName.SETTLE)

    def on_reclaimed(self, jobs: Sequence[ReclaimedJob]) -> None:
        """Counts the jobs that were reclaimed after their leases expired."""
        self._tally.record_reclaimed(jobs)

    def on_discarded(self, jobs: Sequence[DiscardedJob]) -> None:
        """Counts and traces the jobs that a committed transaction has discarded by a rule."""
        self._tally.record_discarded(jobs)
        if self._traces is not None:
            self._traces.record_discarded(jobs)
