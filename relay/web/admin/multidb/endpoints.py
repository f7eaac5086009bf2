"""Summarizes a database's endpoints for the multi-database overview."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from relay.endpoints.summary import EndpointSummary
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.status.table import build_rows
from relay.telemetry.counters import Gauge


@dataclass(frozen=True, slots=True)
class EndpointBacklog:
    """Counts the `failing` endpoints and the jobs of all endpoints. `capped` lists the counts that are lower bounds.

    `late_s` is how overdue the oldest job is, or null if that is not known.
    """

    failing: int
    waiting: int
    dead: int
    capped: list[str]
    done_per_s: float = 0.0
    late_s: float | None = None

    @property
    def has_failures(self) -> bool:
        """Whether an endpoint is failing or has dead letters."""
        return bool(self.failing or self.dead)


def summarize_endpoints(summary: EndpointSummary) -> EndpointBacklog:
    """Returns the numbers that the database's own overview shows for its endpoints."""
    [row] = build_rows([], summary, [])
    capped = [name for name, number in (("dead", row.dead), ("waiting", row.waiting)) if number.more]
    waiting, dead = int(row.waiting.value), int(row.dead.value)
    return EndpointBacklog(summary.counts.failing, waiting, dead, capped, row.per_s.value, row.late_s)


def summarize_endpoint_gauges(gauges: Sequence[Gauge]) -> EndpointBacklog | None:
    """Returns the numbers in a sleeping database's last sample, or None if endpoints are not in use."""
    if not any(gauge.name.startswith("relay.endpoint") and gauge.value for gauge in gauges):
        return None
    values = Counter({(gauge.name, gauge.reason): round(gauge.value) for gauge in gauges})
    capped = [gauge for gauge in gauges if (gauge.name, gauge.destination) == ("relay.count.capped", ALL_ENDPOINTS)]
    return EndpointBacklog(
        failing=values["relay.endpoints", "failing"],
        waiting=values["relay.endpoint.backlog", ""],
        dead=values["relay.endpoint.dead_letters", ""],
        capped=sorted(gauge.reason for gauge in capped),
    )
