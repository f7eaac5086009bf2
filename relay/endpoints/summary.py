"""All endpoints together, for `relay status`, `relay check`, the overview and the gauges."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.endpoints.counts import Census, detect_outage
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.traffic import LastDelivery, Traffic
from relay.rules.diagnosis.backlog import BacklogCount, Outlook
from relay.text.counts import pluralize

#: How many endpoints are counted at most.
MAX_ENDPOINTS = 200_000
# Where the counts of their jobs stop, outside of the gauges.
_JOB_COUNT_CAP = 2_000


@dataclass(frozen=True, slots=True)
class EndpointSummary:
    """`last_5_min` and `last_hour` have the attempts at all endpoints, null without any.

    `outage` is null unless so many endpoints fail at once that the cause is probably the network of the replicas.
    `proxy_down` is null unless the proxy of the endpoints has failed its last test at a live replica. `outlook` is
    null if no job waits, and without a full count.
    """

    counts: Census
    last_5_min: Traffic | None
    last_hour: Traffic | None
    outage: str | None
    proxy_down: str | None = None
    outlook: Outlook | None = None
    last_delivery: LastDelivery | None = None


def counts_statement(cap: int) -> tuple[str, Parameters]:
    """Returns the statement whose row is a `Census`. Its counts of jobs stop at `cap`."""
    return "endpoint_counts", {"limit": MAX_ENDPOINTS, "cap": cap}


def merge_full_count(census: Census, count: BacklogCount | None) -> Census:
    """Returns the census with the jobs of a full count in place of those that are capped, unless it has fewer."""
    if count is None:
        return census
    own, more = count.for_destination(ALL_ENDPOINTS), not count.complete
    if census.waiting_more and own.unfinished >= census.waiting:
        census = replace(census, pending=own.due + own.later, blocked=own.blocked, waiting_more=more)
    if census.dead_more and own.dead >= census.dead:
        census = replace(census, dead=own.dead, dead_more=more)
    return census


async def load_summary(database: Database, traffic: Mapping[tuple[str, int], Traffic]) -> EndpointSummary:
    """Counts the endpoints and their jobs. `traffic` is the result of `relay.operator.status.traffic.recent`."""
    [row], faults = await database.transact(counts_statement(_JOB_COUNT_CAP), ("proxy_errors", {}))
    counts, lately = row.into(Census), traffic.get((ALL_ENDPOINTS, 5))
    delivered_per_h = 12 * lately.attempts * lately.success_ratio if lately else 0.0
    down = f"endpoints.proxy does not work on {pluralize(len(faults), 'replica')}: {faults[0].why}" if faults else None
    return EndpointSummary(
        counts, lately, traffic.get((ALL_ENDPOINTS, 60)), detect_outage(counts, delivered_per_h), down
    )
