"""Summarizes all endpoints for `relay status`, `relay check`, the dashboard's overview and the gauges."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.endpoints.counts import EndpointCounts, detect_outage
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.traffic import LastDelivery, Traffic
from relay.rules.diagnosis.backlog import BacklogCount, Outlook
from relay.text.counts import pluralize

#: The cap on the count of endpoints.
MAX_ENDPOINTS = 200_000
# The cap on the counts of endpoint jobs in a summary. The gauges use their own cap.
_JOB_COUNT_CAP = 2_000


@dataclass(frozen=True, slots=True)
class EndpointSummary:
    """The combined status of all endpoints. `last_5_min` and `last_hour` are null if there were no attempts.

    `outage` is set if so many endpoints are failing together that the cause is probably the replicas' network.
    `proxy_down` is set if a live replica's last test of the endpoint proxy failed. `outlook` estimates when the backlog
    will drain, and is null if no job is waiting or the backlog has not been fully counted. `unlisted_topics` are the
    topics of the jobs that wait for a replica whose configuration lists them.
    """

    counts: EndpointCounts
    last_5_min: Traffic | None
    last_hour: Traffic | None
    outage: str | None
    proxy_down: str | None = None
    outlook: Outlook | None = None
    last_delivery: LastDelivery | None = None
    unlisted_topics: list[str] = field(default_factory=list)


def counts_statement(cap: int) -> tuple[str, Parameters]:
    """Returns the statement that selects the `EndpointCounts`. Job counts are capped at `cap`."""
    return "endpoint_counts", {"limit": MAX_ENDPOINTS, "cap": cap}


def merge_full_count(counts: EndpointCounts, count: BacklogCount | None) -> EndpointCounts:
    """Replaces capped job counts with the totals that a replica saved in outbox.backlog, unless those are lower."""
    if count is None:
        return counts
    job_counts, more = count.for_destination(ALL_ENDPOINTS), not count.complete
    if counts.waiting_more and job_counts.unfinished >= counts.waiting:
        counts = replace(
            counts, pending=job_counts.due + job_counts.later, blocked=job_counts.blocked, waiting_more=more
        )
    if counts.dead_more and job_counts.dead >= counts.dead:
        counts = replace(counts, dead=job_counts.dead, dead_more=more)
    return counts


async def load_summary(database: Database, traffic: Mapping[tuple[str, int], Traffic]) -> EndpointSummary:
    """Counts the endpoints and their jobs. `traffic` is the result of `parse_recent_traffic`."""
    [row], errors = await database.transact(counts_statement(_JOB_COUNT_CAP), ("proxy_errors", {}))
    counts, last_5_min = row.into(EndpointCounts), traffic.get((ALL_ENDPOINTS, 5))
    delivered_per_h = 12 * last_5_min.attempts * last_5_min.success_ratio if last_5_min else 0.0
    proxy_down = (
        f"endpoints.proxy does not work on {pluralize(len(errors), 'replica')}: {errors[0].why}" if errors else None
    )
    return EndpointSummary(
        counts, last_5_min, traffic.get((ALL_ENDPOINTS, 60)), detect_outage(counts, delivered_per_h), proxy_down
    )
