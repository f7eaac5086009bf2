"""Fake metric sources for tests that do not start a replica."""

from collections.abc import Mapping, Sequence

from relay.telemetry.counters import Counters, Gauge
from relay.telemetry.sources import ConnectionStats, MetricSources, OutboxSources, SlotStats


def idle_outbox_sources(*names: str, sample: Sequence[Gauge] = ()) -> OutboxSources:
    """Returns the metric sources of a database that has the named destinations and no activity yet."""
    return OutboxSources(
        counters=Counters(names or ["shop"]),
        leases_lost=lambda: 0,
        lanes_healed=lambda: 0,
        loop_lag_s=list,
        pool=lambda: dict.fromkeys(("pool_size", "pool_max", "pool_available", "requests_waiting"), 0),
        sample=lambda: sample,
        sample_age_s=float,
        listening=lambda: True,
        listen_failures=int,
        clock_offset_s=float,
    )


def multidb_sources(outboxes: Mapping[str, OutboxSources | None], slots: Sequence[SlotStats] = ()) -> MetricSources:
    """Returns the sources of a replica with these databases, which the caller may change later."""
    return MetricSources(
        outboxes=lambda: outboxes,
        slots=lambda: slots,
        connections=lambda: ConnectionStats(8, 0, 0, 0, 0, 0, 0),
        loop_lag_s=list,
        config_outdated=bool,
        events_lost=int,
    )


def idle_sources(*names: str, slots: Sequence[SlotStats] = (), sample: Sequence[Gauge] = ()) -> MetricSources:
    """Returns the sources of a replica with a single database that has done nothing yet."""
    return multidb_sources({"": idle_outbox_sources(*names, sample=sample)}, slots)
