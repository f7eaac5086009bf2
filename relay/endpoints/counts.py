"""Aggregate endpoint counts: formats the summary line, and detects outages that are probably on the relay's side."""

from collections.abc import Sequence
from dataclasses import astuple, dataclass
from typing import Any, NamedTuple

from relay.text.copy_advice import with_copy_warning
from relay.text.counts import pluralize
from relay.text.messages import Advice

# The minimum number of failing tenants for an outage, because fewer can fail together by chance. The alert
# RelayEndpointsFailing uses the same rule as `detect_outage`.
_MIN_OUTAGE_TENANTS = 5
_ADVICE = with_copy_warning(
    "see the errors with `relay endpoint list --state failing`; if the endpoints respond, compare the rejected jobs "
    "with earlier jobs; if not, check the replicas' DNS, firewall, proxy and certificates"
)


@dataclass(frozen=True, slots=True)
class EndpointCounts:
    """Counts across all endpoints. `more`, `waiting_more` and `dead_more` mean that the respective counts were capped.

    An endpoint is `failing` if it is active and its last attempt failed. `failing_tenants` counts the tenants with a
    failing endpoint, and `newly_failing_tenants` those with an endpoint that started failing within the last hour.
    `pending` and `blocked` count waiting jobs.
    """

    total: int
    failing: int
    paused: int
    disabled: int
    more: bool
    failing_tenants: int
    newly_failing_tenants: int
    pending: int
    blocked: int
    waiting_more: bool
    dead: int
    dead_more: bool

    @property
    def healthy(self) -> int:
        """The number of active endpoints that are not failing."""
        return self.total - self.failing - self.paused - self.disabled

    @property
    def waiting(self) -> int:
        """The number of pending or blocked jobs."""
        return self.pending + self.blocked


def sum_counts(per_database: Sequence[EndpointCounts]) -> EndpointCounts:
    """Returns the sum of several databases' endpoint counts."""
    columns = zip(*map(astuple, per_database), strict=True)
    values: list[Any] = [any(column) if isinstance(column[0], bool) else sum(column) for column in columns]
    return EndpointCounts(*values)


class SummaryPart(NamedTuple):
    """One part of the summary line, and the name of the `EndpointCounts` field that it shows."""

    field: str
    text: str


def summary_parts(counts: EndpointCounts) -> list[SummaryPart]:
    """Returns the parts of the summary line, total first. Omits paused endpoints and dead letters if there are none."""
    plus = "+" if counts.more else ""
    parts = [
        SummaryPart("total", _format_count(counts.total, "endpoint", more=counts.more)),
        SummaryPart("failing", f"{counts.failing:,}{plus} failing"),
        SummaryPart("paused", f"{counts.paused:,}{plus} paused"),
        SummaryPart("disabled", f"{counts.disabled:,}{plus} disabled"),
        SummaryPart("waiting", f"{_format_count(counts.waiting, 'job', more=counts.waiting_more)} waiting"),
        SummaryPart("dead", _format_count(counts.dead, "dead letter", more=counts.dead_more)),
    ]
    return [part for part in parts if part.field not in {"paused", "dead"} or getattr(counts, part.field)]


def format_summary(counts: EndpointCounts, *, with_jobs: bool = True) -> str:
    """Returns a line such as `3 endpoints: 1 failing, 1 disabled, 5 jobs waiting`."""
    total, *others = (part.text for part in summary_parts(counts) if with_jobs or part.field not in {"waiting", "dead"})
    return f"{total}: {', '.join(others)}"


def detect_outage(counts: EndpointCounts, delivered_per_h: float) -> Advice | None:
    """Returns advice if so many endpoints are failing together that their tenants are unlikely to be the cause.

    The first rule is that most active endpoints are failing. But an endpoint without jobs cannot fail, so that rule
    misses an outage if most endpoints rarely get a job. The second rule covers this case: the number of tenants that
    started failing in the last hour exceeds the number of jobs delivered per hour.
    """
    if counts.failing_tenants >= _MIN_OUTAGE_TENANTS and counts.failing > counts.healthy:
        cause = f"{counts.failing:,} of {counts.failing + counts.healthy:,} active endpoints are failing"
        return Advice(cause, _ADVICE, "; ")
    if counts.newly_failing_tenants >= _MIN_OUTAGE_TENANTS and counts.newly_failing_tenants > delivered_per_h:
        tenants = pluralize(counts.newly_failing_tenants, "tenant")
        cause = f"endpoints of {tenants} started failing within the last hour, and almost no jobs are being delivered"
        return Advice(cause, _ADVICE, "; ")
    return None


def _format_count(number: int, noun: str, *, more: bool) -> str:
    return pluralize(number, noun, cap=0 if more else None)
