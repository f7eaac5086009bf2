"""Reads the delivery statistics of all replicas from outbox.traffic, which has a row per minute or hour (a step)."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.discard import RULE_REASONS
from relay.model.traffic import Traffic
from relay.telemetry.counters import ATTEMPT_BUCKETS_S

# The time periods that a chart can show, each with its bucket size and number of buckets.
PERIODS = {"1h": ("minute", 60), "24h": ("hour", 24), "7d": ("hour", 168)}
# The number of destinations that the backlog chart shows individually.
_MAX_CHART_DESTINATIONS = 4


@dataclass(frozen=True, slots=True)
class Step:
    """Traffic in the minute or hour that began at `at`. The percentiles are None if there were no attempts.

    `backlog` and `dead` are the highest sampled numbers of waiting jobs and of dead letters. Both are 0 if `sampled` is
    false. No sample is stored while no replica is running, or while the outbox is idle. If `capped` is true, a count
    stopped early, and both numbers are lower bounds.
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
    """The time series for the traffic charts over one of the PERIODS.

    `largest` contains a backlog series for each of the few destinations with the highest peak backlog, highest first.
    It is empty if the history is for a single destination.
    """

    period: str
    steps: list[Step]
    largest: Mapping[str, Mapping[datetime, int]]


async def load_traffic_history(database: Database, period: str, destination: str | None = None) -> TrafficHistory:
    """Returns the chart data for one destination, or for all destinations if `destination` is None."""
    step, steps = PERIODS[period]
    largest: dict[str, dict[datetime, int]] = {}
    if destination is None:
        parameters = {"step": step, "steps": steps, "limit": _MAX_CHART_DESTINATIONS}
        _, rows = await database.transact(("backlog_settings", {"timeout": None}), ("traffic_largest", parameters))
        for row in rows:
            largest.setdefault(row.destination, {})[row.at] = row.backlog
    # Read the totals after the per-destination series. Stored numbers only increase, so a total is then never less than
    # the sum of its parts.
    return TrafficHistory(period, await load_traffic(database, period, destination), largest)


async def load_traffic(database: Database, period: str, destination: str | None = None) -> list[Step]:
    """Returns a period's time buckets, oldest first, for one destination or summed over all destinations."""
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
    """Converts the rows of traffic_recent.sql to traffic, keyed by destination and window length (5 or 60 minutes)."""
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
    """Returns the last hour's discard counts by destination and reason, from the rows of traffic_recent.sql."""
    return {
        row.destination: {reason: jobs for reason in RULE_REASONS if (jobs := getattr(row, reason))}
        for row in rows
        if row.minutes == 60
    }


def percentile(buckets: Sequence[int | None], quantile: float) -> float | None:
    """Estimates a percentile of attempt durations in seconds from histogram buckets; None if all are empty.

    Like Prometheus, it interpolates linearly within a bucket, and returns the last bound for values beyond that bound.
    """
    counts = [count or 0 for count in buckets]
    rank, cumulative, lower_s = quantile * sum(counts), 0, 0.0
    for upper_s, count in zip(ATTEMPT_BUCKETS_S, counts, strict=False):
        if count and cumulative + count >= rank:
            return lower_s + (upper_s - lower_s) * (rank - cumulative) / count
        cumulative, lower_s = cumulative + count, upper_s
    return lower_s if sum(counts) else None
