"""Connects the stages that a job passes: claim → dispatch → deliver → settle.

Stages do not import each other: each gets what it needs of another as a function. The configured destinations and the
endpoints each have a branch with the first three stages. The leases and the settler serve both.
"""

import time
from collections.abc import Callable, Iterator, Sequence

from relay.database.clock import Clock
from relay.database.connection.pool import Database
from relay.discards.store import Discards
from relay.endpoints.group import Endpoints
from relay.engine.claim.idle_flag import IdleFlag
from relay.engine.claim.notify import FlagKeeper
from relay.engine.claim.store import Store
from relay.engine.configured import Configured
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.leases.keeper import LeaseKeeper
from relay.engine.loops import Loops
from relay.engine.settle.settler import Settler
from relay.engine.trunk import Trunk
from relay.model.claim import Settled
from relay.model.delivery import Job, Settlement
from relay.model.discard import Discarded
from relay.model.endpoints import is_endpoint
from relay.model.fleet import Reported
from relay.model.loop import LoopName
from relay.model.notification import Command
from relay.model.served import ServedDestinations
from relay.rules.diagnosis.replica_findings import OwnFindings
from relay.runtime.process import Process
from relay.telemetry.log import without_credentials
from relay.telemetry.tally import Tally

# Jobs wait while one of these loops fails. A passing conflict or a lost connection ends sooner than this.
_NEEDED = (
    LoopName.SETTLE,
    LoopName.CLAIM,
    LoopName.SCOUT,
    LoopName.RENEW,
    LoopName.RECLAIM,
    LoopName.ENDPOINT_CLAIM,
    LoopName.ENDPOINT_SCOUT,
)
_FAILING_S = 5.0


class Pipeline:
    """Builds the stages, adds their loops to `loops`, and hands jobs from one stage to the next.

    `hears` returns whether NOTIFYs arrive, and `held_rows` how many dead rows vacuum is kept from removing.
    """

    def __init__(
        self,
        process: Process,
        database: Database,
        clock: Clock,
        loops: Loops,
        *,
        name: str,
        destinations: ServedDestinations,
        tally: Tally,
        reported: Reported,
        hears: Callable[[], bool],
        held_rows: Callable[[], float],
    ) -> None:
        replica, policy, sender = process.settings.replica, process.endpoint_policy, process.senders.endpoints
        self._name = name
        self._tally = tally
        self._traces = process.traces
        self._failure_log = process.failure_log
        self._loops = loops
        self._of_process, self._of_database = process.findings, OwnFindings()
        self.store = Store(
            database,
            locked_by=process.locked_by,
            lease_s=replica.lease_s,
            keep_done=process.retention().done_s > 0,
            endpoints=policy,
            on_unread=self._on_unread,
            name=name,
        )
        self.discards = Discards(database, on_discarded=self._on_discarded)
        self.settler = Settler(self.store, on_settled=self._on_settled)
        self.leases = LeaseKeeper(self.store, replica.lease_s, self.settler.being_settled)
        loops.add(LoopName.SETTLE, self.settler.step)
        loops.add(LoopName.RENEW, self.leases.step)
        self.flag = IdleFlag(
            notify=replica.notify,
            hears=hears,
            locks=process.notify_locks,
            wake=lambda: loops.wake(LoopName.FLAG),
            wake_beat=lambda: loops.wake(LoopName.BEAT),
        )
        loops.add(LoopName.FLAG, FlagKeeper(self.store, self.flag, on_lowered=self.on_gap).step)
        trunk = Trunk(
            process=process,
            name=name,
            destinations=destinations,
            database=database,
            clock=clock,
            reported=reported,
            loops=loops,
            store=self.store,
            flag=self.flag,
            hold_back=self.settler.hold_back,
            on_claimed=self._on_claimed,
            remaining_s=self.leases.remaining_s,
            settle=self._on_outcome,
        )
        self.configured = Configured(trunk, self.discards, held_rows=held_rows, own_findings=self._own_findings)
        budgets = process.endpoint_budgets
        self.endpoints = Endpoints(trunk, policy, sender, budgets) if policy and sender and budgets else None

    @property
    def dispatchers(self) -> Sequence[Dispatcher]:
        """The dispatcher of the configured destinations, and that of the endpoints if they are enabled."""
        return [branch.dispatcher for branch in (self.configured, self.endpoints) if branch is not None]

    @property
    def advanced_s(self) -> float:
        """When this database last claimed a job that no destination holds back, on the monotonic clock."""
        return max(each.advanced_s for each in (self.configured.inlet, self.endpoints) if each is not None)

    def stop(self) -> None:
        """Starts no more jobs, and releases the waiting ones."""
        self.configured.inlet.stop()
        if self.endpoints is not None:
            self.endpoints.dispatcher.stop(self._name)
            self.endpoints.dispatcher.withdraw()

    def close(self) -> None:
        """Removes this database from the dispatchers and slots that it shares with other databases."""
        self.stop()
        self.configured.dispatcher.detach(self._name)
        if self.endpoints is not None:
            self.endpoints.dispatcher.close()

    def _own_findings(self) -> Sequence[object]:
        """Updates and returns the findings about itself that this replica publishes in the database."""
        why = self.endpoints.cache.unusable_why if self.endpoints else None
        self._of_database.note("endpoints_unusable", why and f"endpoints cannot be used, such as {why}", time.time())
        self._of_database.note("replica_failing", next(self._failing_loops(), None), time.time())
        return [*self._of_process.published(), *self._of_database.published()]

    def _failing_loops(self) -> Iterator[str]:
        for each in self._loops:
            if each.name in _NEEDED and each.failure and time.monotonic() - each.failure[0] >= _FAILING_S:
                yield f"the loop {each.name} fails every time ({without_credentials(each.failure[1])})"

    # What makes a branch look for jobs

    def wake(self, name: str) -> None:
        """Claims for a destination or an endpoint at once, since a job may be due."""
        if self.endpoints is not None and is_endpoint(name):
            self.endpoints.wake(name)
        else:
            self.configured.claims.wake(name)

    def on_notify(self, payload: str) -> None:
        """Handles a NOTIFY that announces a job."""
        if payload == Command.SCOUT:
            self._wake_scouts()
        else:
            self.wake(payload)

    def on_gap(self) -> None:
        """Looks for the jobs whose NOTIFY may have been missed."""
        self._wake_scouts()
        if self.endpoints is not None:
            self.endpoints.on_gap()

    def _wake_scouts(self) -> None:
        self._loops.wake(LoopName.SCOUT)
        if self.endpoints is not None:
            self.endpoints.poll_in(0.0)

    # A job's way, from its claim to its settle

    def _on_claimed(self, jobs: Sequence[Job], since_s: float) -> None:
        self._tally.claim(jobs, since_s)
        if self._traces is not None:
            self._traces.claimed(len(jobs), since_s)
        self._dispatch(jobs, since_s)

    def _dispatch(self, jobs: Sequence[Job], since_s: float) -> None:
        self.leases.add(jobs, since_s)
        if self.endpoints is not None:
            self.endpoints.accept([job for job in jobs if is_endpoint(job.destination)])
            jobs = [job for job in jobs if not is_endpoint(job.destination)]
        self.configured.inlet.accept(jobs)

    def _on_outcome(self, settlement: Settlement) -> None:
        self._tally.ended(settlement)
        self._failure_log.ended(settlement)
        if self.settler.put(settlement):
            self._loops.wake(LoopName.SETTLE)

    def _on_unread(self, locked_by: str) -> None:
        self.settler.put_unread(locked_by)
        self._loops.wake(LoopName.SETTLE)

    def _on_settled(self, batch: Sequence[Settlement], settled: Settled, since_s: float) -> None:
        self._tally.settle(batch, settled, since_s)
        if self._traces is not None:
            self._traces.settled(len(batch), since_s)
        self._on_discarded(settled.discarded)
        self.leases.remove(settlement.job for settlement in batch)
        self._dispatch(settled.started, since_s)
        for name in set(settled.due):
            self.wake(name)
        if any(each.status == "pending" and each.charged for each in batch):
            self._wake_scouts()  # they learn when the retries are due
        if settled.probe_in_s is not None and self.endpoints is not None:
            self.endpoints.poll_in(settled.probe_in_s)

    def _on_discarded(self, jobs: Sequence[Discarded]) -> None:
        self._tally.discarded(jobs)
        if self._traces is not None:
            self._traces.discarded(jobs)
