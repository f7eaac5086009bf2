"""Sources of metrics without a replica."""

from collections.abc import Sequence

from relay.telemetry.instruments import Connections, Slots, Sources
from relay.telemetry.tally import Gauge, Tally


def at_rest(*names: str, slots: Sequence[Slots] = (), sample: Sequence[Gauge] = ()) -> Sources:
    """Returns the sources of a replica that has done nothing yet."""
    return Sources(
        tally=Tally(names or ["shop"]),
        leases_lost=lambda: 0,
        lanes_healed=lambda: 0,
        slots=lambda: slots,
        connections=lambda: Connections(8, 0, 0, 0, 0, 0, 0),
        behind_s=list,
        pool=lambda: dict.fromkeys(("pool_size", "pool_max", "pool_available", "requests_waiting"), 0),
        sample=lambda: sample,
        sample_age_s=float,
        outdated=bool,
        listening=lambda: True,
        listen_failures=int,
        clock_offset_s=float,
    )
