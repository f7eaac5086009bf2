"""The part of a replica that serves endpoints: a second dispatcher and claim policy, of the same classes as the first.

They have slots, connections and payload bytes of their own, so that no number of endpoints delays a configured
destination. The leases, the settler and all statements of the lane protocol are shared.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence

from relay.config.keyring import Keyring
from relay.config.sections import ReplicaSection
from relay.database.connection.pool import Database
from relay.database.store.endpoints import EndpointStore
from relay.database.store.jobs import Store
from relay.model.delivery import Job, Settlement
from relay.model.endpoint import EndpointPolicy
from relay.model.served import ServedDestinations
from relay.operator.endpoints.sealing import seal
from relay.pipeline.claim.claimer import Claimer
from relay.pipeline.claim.flag import IdleFlag
from relay.pipeline.claim.policy import ClaimPolicy
from relay.pipeline.dispatch import Deliver, Dispatcher
from relay.pipeline.endpoints.cache import EndpointCache
from relay.pipeline.endpoints.scout import EndpointScout


class Endpoints:
    """The arguments are those of `Dispatcher`, `ClaimPolicy`, `Claimer` and `EndpointScout`.

    `wake_loop` wakes a loop of the replica.
    """

    def __init__(
        self,
        policy: EndpointPolicy,
        replica: ReplicaSection,
        *,
        database: Database,
        store: Store,
        flag: IdleFlag,
        group: asyncio.TaskGroup,
        deliver: Deliver,
        on_claimed: Callable[[Sequence[Job], float], None],
        settle: Callable[[Settlement], None],
        remaining_s: Callable[[Job], float],
        wake_loop: Callable[[str], None],
        epoch_s: Callable[[], float],
        payload_budget_bytes: int,
        connection_budget: int,
        congested: Callable[[], bool],
        rng: random.Random,
    ) -> None:
        self._policy = policy
        self._database = database
        self._keyring = Keyring(policy.keys)
        self._settle = settle
        self._wake_loop = wake_loop
        served = ServedDestinations()
        self.dispatcher = Dispatcher(
            served,
            group=group,
            deliver=deliver,
            settle=self._on_outcome,
            remaining_s=remaining_s,
            wake=lambda name: self._claims.wake(name),  # noqa: PLW0108 - the policy needs the dispatcher first
            look_ahead=lambda job, _: self.dispatcher.on_seen(job, None),
            payload_budget_bytes=payload_budget_bytes,
            connection_budget=connection_budget,
            tenant_limit=policy.max_in_flight_per_tenant,
            rng=rng,
        )
        self._claims: ClaimPolicy = ClaimPolicy(
            served,
            replica,
            dispatcher=self.dispatcher,
            flag=flag,
            polls=False,
            wake_claim=lambda: wake_loop("endpoint_claim"),
            wake_scout=lambda: wake_loop("scout"),
            clock=time.monotonic,
            rng=rng,
        )
        self.cache = EndpointCache(
            served, policy, self._keyring, is_busy=self._is_busy, most_busy=connection_budget, epoch_s=epoch_s
        )
        claimer = Claimer(store, self._claims, on_claimed=on_claimed)
        self._scout = EndpointScout(
            EndpointStore(database, self._keyring.ids, lease_s=replica.lease_s),
            self.cache,
            self._claims,
            replica,
            seal=self._seal,
            write_flag=lambda found: claimer.write_flag(found=found),
            on_chores=lambda: wake_loop("endpoint_chores"),
            congested=congested,
        )
        #: The steps of the loops "endpoint_claim" and "endpoint_scout".
        self.claim: Callable[[], Awaitable[float]] = claimer.step
        self.scout: Callable[[], Awaitable[float]] = self._scout.step

    def wake(self, name: str) -> None:
        """Claims for an endpoint at once, since a job may be due."""
        if self._scout.want(name):
            self._wake_loop("endpoint_scout")

    def poll_in(self, wait_s: float) -> None:
        """Polls after `wait_s` seconds at the latest."""
        if self._scout.poll_in(wait_s):
            self._wake_loop("endpoint_scout")

    def on_gap(self) -> None:
        """Looks for the jobs whose NOTIFY may have been missed."""
        self._scout.hurry()
        self._wake_loop("endpoint_scout")

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs, and sends those whose endpoint is still as it was loaded."""
        screened = self.cache.screen(jobs)
        for settlement in screened.refused:
            self._settle(settlement)
            if settlement.discard is not None:
                self.wake(settlement.job.destination)
        self.dispatcher.accept(screened.jobs)

    def _on_outcome(self, settlement: Settlement) -> None:
        """Drops an endpoint that flow control holds back: its row says when the next probe is, for all replicas."""
        self._settle(settlement)
        name = settlement.job.destination
        if settlement.health is None or (queue := self.dispatcher.queues.get(name)) is None:
            return
        if queue.destination.tenancy is None or queue.destination.tenancy.version != settlement.health.version:
            return
        if queue.flow.state(time.monotonic()) == "closed":
            self.cache.end_probing(name)
        else:
            self.cache.drop([name])

    def _is_busy(self, name: str) -> bool:
        queue = self.dispatcher.queues[name]
        return bool(queue.flow.in_flight or queue.waiting) or not self._claims.rests(name)

    async def _seal(self, names: Sequence[str]) -> int:
        async with self._database.transaction() as transaction:
            return await seal(transaction, self._keyring, self._policy, names)
