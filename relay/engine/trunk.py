"""What the pipeline's two branches share: the one for configured destinations, and the one for endpoints."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from relay.database.clock import Clock
from relay.database.connection.pool import Database
from relay.engine.claim.idle_flag import IdleFlag
from relay.engine.claim.store import Store
from relay.engine.deliver.attempt import Deliverer
from relay.engine.dispatch.dispatcher import Deliver
from relay.engine.loops import Loops, Step
from relay.http.senders.sender import Sender
from relay.model.delivery import Job, Settlement
from relay.model.fleet import Reported
from relay.model.served import ServedDestinations
from relay.runtime.process import Process


@dataclass(frozen=True, slots=True, kw_only=True)
class Trunk:
    """The objects and callbacks that both branches get.

    Each branch claims, dispatches and delivers its own jobs. The callbacks lead to the leases and the settler, which
    exist once for both.
    """

    process: Process
    #: The name of the database, if there are several.
    name: str
    destinations: ServedDestinations
    database: Database
    clock: Clock
    reported: Reported
    loops: Loops
    store: Store
    flag: IdleFlag
    #: Wraps the step of a claim, so that it waits while too many outcomes are not written yet.
    hold_back: Callable[[Step], Step]
    #: Records the leases of a claim's jobs, and hands each job to its branch. The number is when the claim was sent
    #: (monotonic).
    on_claimed: Callable[[Sequence[Job], float], None]
    #: How long the lease of a claimed job still lasts.
    remaining_s: Callable[[Job], float]
    #: Queues the outcome of a claimed job, to be written to the database.
    settle: Callable[[Settlement], None]

    def claiming(self, step: Step) -> Step:
        """Returns the step of a claim, which first waits for the settler, and for the right time of its signatures."""

        async def on_time() -> float:
            if self.clock.has_jumped:
                await self.clock.compare(self.database)
            return await step()

        return self.hold_back(on_time)

    def deliver_with(self, sender: Sender) -> Deliver:
        """Returns the function that makes one delivery attempt through `sender`."""
        rng, traces = self.process.rng, self.process.traces
        return Deliverer(sender.send, rng, traces, epoch_s=self.clock.epoch_s, remaining_s=self.remaining_s).deliver
