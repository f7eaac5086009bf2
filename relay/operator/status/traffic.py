"""What all replicas delivered, from outbox.traffic."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.discard import RULE_REASONS
from relay.model.traffic import Traffic
from relay.telemetry.counters import ATTEMPT_BUCKETS_S

# The periods of a chart, each with its steps.
PERIODS = {"1h": ("minute", 60), "24h": ("hour", 24), "7d": ("hour", 168)}
# How many destinations a chart tells apart.
_LARGEST = 4


@dataclass(frozen=True, slots=True)
class Step:
    """A minute or an hour that began `at`. Percentiles are None without attempts.

    `backlog` is the largest sampled number of waiting jobs, `dead` that of dead letters. Both are 0 unless the step is
    `sampled`. No sample is stored while no replica runs, or while nothing waits and nothing is sent. If the step
    is `capped`, a count was cut short, and they are lower bounds.
    """

    at: datetime
    delivered: int
    failed: int
    backlog: int
    dead: int
    p50_s: float | None
    p95_s: float | None
    p99_s: float | None
    sampled: bool = True
    capped: bool = False


@dataclass(frozen=True, slots=True)
class TrafficHistory:
    """The steps of one of the PERIODS.

    `largest` has the `backlog` by time of the few destinations with the highest peak, the highest first. It is empty in
    the history of one destination.
    """

    period: str
    steps: list[Step]
    largest: Mapping[str, Mapping[datetime, int]]


async def load_traffic_history(database: Database, period: str, destination: str | None = None) -> TrafficHistory:
    """Returns what the charts show of one destination, or of all together."""
    step, steps = PERIODS[period]
    largest: dict[str, dict[datetime, int]] = {}
    if destination is None:
        parameters = {"step": step, "steps": steps, "limit": _LARGEST}
        _, rows = await database.transact(("backlog_settings", {"timeout": None}), ("traffic_largest", parameters))
        for row in rows:
            largest.setdefault(row.destination, {})[row.at] = row.backlog
    # The totals are read last. Stored numbers only grow, so no total is below the sum of its parts.
    return TrafficHistory(period, await load_traffic(database, period, destination), largest)


async def load_traffic(database: Database, period: str, destination: str | None = None) -> list[Step]:
    """Returns the steps of one of the PERIODS, oldest first, for one destination or for all together."""
    step, steps = PERIODS[period]
    [rows] = await database.transact(("traffic", {"step": step, "steps": steps, "destination": destination}))
    return [
        row.into(
            Step,
            p50_s=percentile(row.durations, 0.5),
            p95_s=percentile(row.durations, 0.95),
            p99_s=percentile(row.durations, 0.99),
        )
        for row in rows
    ]


def parse_recent_traffic(rows: Sequence[Row]) -> dict[tuple[str, int], Traffic]:
    """Converts the rows of traffic_recent.sql: the traffic by destination and by minutes, 5 or 60."""
    return {
        (destination, minutes): Traffic(
            delivered + failed,
            delivered / (delivered + failed),
            percentile(durations, 0.5),
            percentile(durations, 0.99),
        )
        for destination, minutes, delivered, failed, durations, _expired, _superseded, _filtered in rows
        if delivered or failed
    }


def parse_discards(rows: Sequence[Row]) -> dict[str, dict[str, int]]:
    """Converts the rows of traffic_recent.sql: the discards of the last hour, by destination and reason."""
    return {
        row.destination: {reason: jobs for reason in RULE_REASONS if (jobs := getattr(row, reason))}
        for row in rows
        if row.minutes == 60
    }


def percentile(buckets: Sequence[int | None], share: float) -> float | None:
    """Estimates a percentile of attempt durations in seconds from histogram buckets; None if all are empty.

    Like Prometheus, it interpolates linearly within a bucket, and returns the last bound for values beyond that bound.
    """
    counts = [count or 0 for count in buckets]
    wanted, reached, lower_s = share * sum(counts), 0, 0.0
    for upper_s, count in zip(ATTEMPT_BUCKETS_S, counts, strict=False):
        if count and reached + count >= wanted:
            return lower_s + (upper_s - lower_s) * (wanted - reached) / count
        reached, lower_s = reached + count, upper_s
    return lower_s if sum(counts) else None
