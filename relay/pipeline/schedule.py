"""When to claim next for one destination, and where that claim searches."""

from dataclasses import dataclass, field

from relay.pipeline.search import Search


@dataclass(slots=True)
class Schedule:
    """The claims of one destination.

    `full` means that the destination has no free capacity; the dispatcher wakes it when a slot is free. `woken` means
    that it was woken after its last claim was sent. `rested` means that no claim was planned when it was woken, as on
    an idle system. `total` is the limit of jobs in flight for the whole fleet.
    """

    pause_s: float
    total: int | None = None
    next_claim_s: float = 0.0
    full: bool = False
    woken: bool = False
    rested: bool = False
    search: Search = field(default_factory=Search)
