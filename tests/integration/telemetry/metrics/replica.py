"""Sources of metrics without a replica."""

from collections.abc import Mapping, Sequence

from relay.telemetry.sources import Connections, OutboxSources, Slots, Sources
from relay.telemetry.tally import Gauge, Tally


def outbox_at_rest(*names: str, sample: Sequence[Gauge] = ()) -> OutboxSources:
    """Returns the sources of a database with these destinations, in which nothing was done yet."""
    return OutboxSources(
        tally=Tally(names or ["shop"]),
        leases_lost=lambda: 0,
        lanes_healed=lambda: 0,
        behind_s=list,
        pool=lambda: dict.fromkeys(("pool_size", "pool_max", "pool_available", "requests_waiting"), 0),
        sample=lambda: sample,
        sample_age_s=float,
        listening=lambda: True,
        listen_failures=int,
        clock_offset_s=float,
    )


def serving(outboxes: Mapping[str, OutboxSources | None], slots: Sequence[Slots] = ()) -> Sources:
    """Returns the sources of a replica with these databases, which the caller may change later."""
    return Sources(
        outboxes=lambda: outboxes,
        slots=lambda: slots,
        connections=lambda: Connections(8, 0, 0, 0, 0, 0, 0),
        behind_s=list,
        outdated=bool,
        events_lost=int,
    )


def at_rest(*names: str, slots: Sequence[Slots] = (), sample: Sequence[Gauge] = ()) -> Sources:
    """Returns the sources of a replica with a single database that has done nothing yet."""
    return serving({"": outbox_at_rest(*names, sample=sample)}, slots)
