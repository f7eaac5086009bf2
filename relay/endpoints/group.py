"""The pipeline's branch for endpoints: a second dispatcher and claim policy, of the same classes as the first.

They have slots, connections and payload bytes of their own, so that no number of endpoints delays a configured
destination. The endpoints of all databases share those. The leases, the settler and all statements of the lane
protocol are shared with the configured destinations.
"""

import math
import time
from collections.abc import Sequence

from relay.config.endpoints.keyring import Keyring
from relay.endpoints.cache import EndpointCache
from relay.endpoints.poller import EndpointScout
from relay.endpoints.sealing import seal
from relay.endpoints.store import EndpointStore
from relay.engine.claim.loops import Claimer
from relay.engine.claim.policy import ClaimPolicy
from relay.engine.dispatch.dispatcher import Dispatcher, Stages
from relay.engine.loops import Step
from relay.engine.trunk import Trunk
from relay.http.endpoints.sender import EndpointSender
from relay.model.delivery import Job, Settlement
from relay.model.endpoints import EndpointPolicy
from relay.model.loop import LoopName
from relay.model.served import ServedDestinations
from relay.runtime.process import Budgets

# How often the loops look whether the proxy is back.
_WITHOUT_PROXY_S = 0.25


class Endpoints:
    """Claims, dispatches and delivers the jobs of the endpoints that its scout has loaded into `cache`."""

    def __init__(self, trunk: Trunk, policy: EndpointPolicy, sender: EndpointSender, budgets: Budgets) -> None:
        process, loops, replica = trunk.process, trunk.loops, trunk.process.settings.replica
        self._policy = policy
        self._keyring = Keyring(policy.keys)
        self._database = trunk.database
        self._settle = trunk.settle
        self._loops = loops
        self._slots = budgets.slots
        served, budget = ServedDestinations(), sender.pool.size
        self.dispatcher = Dispatcher(
            served,
            group=process.group,
            wake=lambda name: self._claims.wake(name),  # noqa: PLW0108 - the policy needs the dispatcher first
            slots=budgets.slots,
            payloads=budgets.payloads,
            rng=process.rng,
            owner=trunk.name,
        )
        self.dispatcher.stages[trunk.name] = Stages(
            deliver=trunk.deliver_with(sender),
            settle=self._on_outcome,
            remaining_s=trunk.remaining_s,
            look_ahead=lambda job, _: self.dispatcher.on_seen(job, None),
        )
        #: When a job of an endpoint was last claimed, on the monotonic clock.
        self.advanced_s = -math.inf
        self._claims: ClaimPolicy = ClaimPolicy(
            served,
            replica,
            dispatcher=self.dispatcher,
            flag=trunk.flag,
            polls=False,
            wake_claim=lambda: loops.wake(LoopName.ENDPOINT_CLAIM),
            clock=time.monotonic,
            rng=process.rng,
        )
        self.cache = EndpointCache(
            served, policy, self._keyring, is_busy=self._is_busy, most_busy=budget, epoch_s=trunk.clock.epoch_s
        )
        claimer = Claimer(trunk.store, self._claims, on_claimed=trunk.on_claimed)
        self._scout = EndpointScout(
            EndpointStore(trunk.database, self._keyring.ids, lease_s=replica.lease_s),
            self.cache,
            self._claims,
            replica,
            seal=self._seal,
            on_chores=lambda: loops.wake(LoopName.ENDPOINT_CHORES),
            congested=lambda: sender.handshakes.waiting > 0,
            in_crowd=lambda sifting: budgets.slots.in_crowd(time.monotonic(), sifting),
        )
        claim = trunk.claiming(budgets.payloads.counted(claimer.step))
        scout: Step = self._scout.step
        if policy.proxy is not None:
            claim, scout = self._following_proxy(sender, claim, scout)
        loops.add(LoopName.ENDPOINT_CLAIM, claim)
        loops.add(LoopName.ENDPOINT_SCOUT, scout)

    def _following_proxy(self, sender: EndpointSender, claim: Step, scout: Step) -> tuple[Step, Step]:
        """Returns steps that claim nothing while the proxy is certainly down, since each job would only be released.

        The scout goes on slowly, because it also seals endpoints.
        """
        failed = stopped = False

        async def claim_step() -> float:
            nonlocal failed, stopped
            fault = sender.proxy_fault
            if failed and fault is None:
                self.on_gap()
            failed, stopped = fault is not None, fault is not None and fault.is_certain
            return _WITHOUT_PROXY_S if stopped else await claim()

        async def scout_step() -> float:
            return max(await scout(), _WITHOUT_PROXY_S if stopped else 0.0)

        return claim_step, scout_step

    def wake(self, name: str) -> None:
        """Claims for an endpoint at once, since a job may be due."""
        if self._scout.want(name):
            self._loops.wake(LoopName.ENDPOINT_SCOUT)

    def poll_in(self, wait_s: float) -> None:
        """Polls after `wait_s` seconds at the latest."""
        if self._scout.poll_in(wait_s):
            self._loops.wake(LoopName.ENDPOINT_SCOUT)

    def on_gap(self) -> None:
        """Looks for the jobs whose NOTIFY may have been missed."""
        self._scout.hurry()
        self._loops.wake(LoopName.ENDPOINT_SCOUT)

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs, and sends those whose endpoint is still as it was loaded."""
        if jobs:
            self.advanced_s = time.monotonic()
        screened = self.cache.screen(jobs)
        for settlement in screened.refused:
            self._settle(settlement)
            if settlement.discard is not None:
                self.wake(settlement.job.destination)
        self.dispatcher.accept(screened.jobs)

    def _on_outcome(self, settlement: Settlement) -> None:
        """Settles a job, and drops its endpoint from the cache if it may get nothing but probes.

        The endpoint's row then tells all replicas when the next probe is due.
        """
        self._settle(settlement)
        name = settlement.job.destination
        if settlement.health is None or (queue := self.dispatcher.queues.get(name)) is None:
            return
        tenancy, now_s = queue.destination.tenancy, time.monotonic()
        if tenancy is None or tenancy.version != settlement.health.version:
            return
        if queue.flow.state(now_s) == "closed":
            self.cache.end_probing(name)
        elif queue.flow.sifts and (tenancy.sifts or not tenancy.probing) and not self._slots.in_crowd(now_s):
            self.cache.sifting.add(name)
            self._loops.wake(LoopName.ENDPOINT_SCOUT)
        else:
            self.cache.drop([name])

    def _is_busy(self, name: str) -> bool:
        queue = self.dispatcher.queues[name]
        return bool(queue.flow.in_flight or queue.waiting) or not self._claims.rests(name)

    async def _seal(self, names: Sequence[str]) -> int:
        async with self._database.transaction() as transaction:
            return await seal(transaction, self._keyring, self._policy, names)
