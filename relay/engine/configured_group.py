"""The destination group for the destinations in the configuration: their claims, polls and heartbeat at one source."""

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from relay.database.statements import Statement
from relay.engine.claim.loops import Poller, RecentPoller, WatermarkPoll
from relay.engine.claim.policy import CapacityProvider, ClaimPolicy
from relay.engine.claim.rotation import Rotation, Usage
from relay.engine.deliver.attempt import Send
from relay.engine.dispatch.dispatcher import Dispatcher, JobSource
from relay.engine.engine import Engine
from relay.engine.fleet.heartbeat import Heartbeat
from relay.engine.fleet.store import FleetStore
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.loop import LoopName


class DispatcherPort(CapacityProvider, Protocol):
    """The dispatcher as one source sees it: claims ask the intake for free capacity, and hand their jobs to it.

    A `Dispatcher` can be the intake of its only source. If several sources share a dispatcher, each needs an intake of
    its own that makes the sources take turns.
    """

    def accept(self, jobs: Sequence[Job]) -> None:
        """Takes claimed jobs; see `Dispatcher.accept`."""


def _usage(dispatcher: Dispatcher[Any], name: str) -> Usage:
    queue = dispatcher.queues[name]
    return Usage(queue.flow.in_flight, queue.has_backlog)


class ConfiguredGroup:
    """The `DestinationGroup` of `engine.destinations`. It adds its loops to the engine, and a source to `dispatcher`.

    `check_superseded` becomes `JobSource.check_superseded`, and `fingerprint_after_s` is passed to the heartbeat. If the replica
    serves the source only `briefly`, so do the others, and it leaves no job to them.
    """

    warns_on_dead_letter = True
    prefix_templates: Sequence[Destination] = ()

    def __init__(
        self,
        engine: Engine,
        dispatcher: Dispatcher[Any],
        intake: DispatcherPort,
        *,
        send: Send,
        check_superseded: Callable[[Job, Destination], None],
        fingerprint_after_s: float = 0.0,
        short_lived: bool = False,
    ) -> None:
        context, loops, flag, store = engine.context, engine.loops, engine.idle_flag, engine.claim_store
        unremovable_rows = engine.host.unremovable_rows
        self._loops = loops
        self._flag = flag
        self._intake = intake
        dispatcher.sources[engine.database_name] = JobSource(
            deliver=engine.make_deliver(send),
            settle=engine.settle,
            lease_remaining_s=engine.leases.remaining_s,
            check_superseded=check_superseded,
        )
        rotation = Rotation(
            engine.destinations,
            # While vacuum is held back, only a replica that finds jobs learns where the dead index entries end.
            enabled=lambda: flag.detects_traffic and not short_lived and not unremovable_rows(),
            is_polling=lambda: flag.is_notify_suspended,
            usage=partial(_usage, dispatcher),
            epoch_s=engine.clock.epoch_s,
        )
        self._policy = policy = ClaimPolicy(
            engine.destinations,
            context.replica,
            dispatcher=intake,
            flag=flag,
            wake_claim=lambda: loops.wake(LoopName.CLAIM),
            clock=time.monotonic,
            rng=context.rng,
            unremovable_rows=unremovable_rows,
            rotation=rotation,
        )
        self._fleet = FleetStore(engine.database, engine.destinations, name=context.replica_name)
        self.heartbeat = Heartbeat(
            self._fleet,
            dispatcher=dispatcher,
            loops=loops,
            flag=flag,
            rotation=rotation,
            host=engine.host,
            clock=engine.clock,
            database_name=engine.database_name,
            fingerprint_after_s=fingerprint_after_s,
        )
        marked_poll = WatermarkPoll(engine.database, engine.destinations)
        on_retrying = engine.retries.on_retries_found
        poller = Poller(
            store, policy, watermark_poll=marked_poll, unremovable_rows=unremovable_rows, on_retries_found=on_retrying
        )
        loops.add(LoopName.CLAIM, engine.make_claim_step(policy, dispatcher.payloads))
        loops.add(LoopName.POLL, poller.step)
        loops.add(
            LoopName.POLL_RECENT,
            RecentPoller(store, policy, is_mass_failure=lambda: dispatcher.slots.is_mass_failure).step,
        )
        loops.add(LoopName.HEARTBEAT, self.heartbeat.step)

    def serves(self, name: str) -> bool:  # noqa: ARG002
        """Always true: this group gets every name that no other group serves, and ignores the unknown ones."""
        return True

    def wake(self, name: str) -> None:
        """Claims for a destination at once, since a job may be due."""
        self._policy.wake(name)

    def on_notify(self, name: str) -> None:
        """Claims for a destination: at once, unless another replica is first."""
        self._policy.on_notify(name)

    def poll_in(self, wait_s: float) -> None:  # noqa: ARG002
        """Polls as soon as the policy allows it. That poll learns when the next job is due."""
        self._loops.wake(LoopName.POLL)

    def on_missed_notify(self) -> None:
        """Polls, which finds every due job of these destinations."""
        self.poll_in(0.0)

    def accept(self, jobs: Sequence[Job]) -> None:
        """Hands leased jobs to the dispatcher."""
        self._intake.accept(jobs)

    def health_statements(self, settlements: Sequence[Settlement]) -> Sequence[Statement]:  # noqa: ARG002
        """Adds nothing to a settle, since the heartbeat reports which of these destinations fail."""
        return ()

    async def leave_fleet(self) -> None:
        """Tells the other replicas that this one starts no more jobs."""
        await self._fleet.leave(idle=self._flag.is_set)
