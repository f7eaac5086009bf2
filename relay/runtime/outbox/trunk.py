"""What the two branches of the pipeline have in common."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.database.store.clock import Clock
from relay.database.store.jobs import Store
from relay.http.senders.sender import Sender
from relay.model.delivery import Job, Settlement
from relay.model.fleet import Reported
from relay.model.served import ServedDestinations
from relay.pipeline.claim.flag import IdleFlag
from relay.pipeline.deliver import Deliverer
from relay.pipeline.dispatch import Deliver
from relay.runtime.loop import Step
from relay.runtime.loops import Loops
from relay.runtime.process import Process


@dataclass(frozen=True, slots=True, kw_only=True)
class Trunk:
    """A branch claims, dispatches and delivers. It leaves the leases and the settles to the trunk."""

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
    #: Takes the jobs of a claim, and when it was sent (monotonic). They return to the branch under their leases.
    on_claimed: Callable[[Sequence[Job], float], None]
    #: How long the lease of a claimed job still lasts.
    remaining_s: Callable[[Job], float]
    #: Takes the outcome of a claimed job.
    settle: Callable[[Settlement], None]
    #: Makes the scouts of both branches poll.
    wake_scouts: Callable[[], None]

    def deliver_with(self, sender: Sender) -> Deliver:
        """Returns the stage deliver for the branch that has this sender."""
        rng, traces = self.process.rng, self.process.traces
        return Deliverer(sender.send, rng, traces, epoch_s=self.clock.epoch_s, remaining_s=self.remaining_s).deliver
