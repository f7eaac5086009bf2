"""What the counts of all endpoints say: one line for people, and whether the failures point at the relay's network."""

from collections.abc import Sequence
from dataclasses import astuple, dataclass
from typing import Any, NamedTuple

from relay.text.copy_advice import with_copy_warning
from relay.text.counts import pluralize
from relay.text.messages import Advice

# Fewer tenants can fail together by chance. The alert RelayEndpointsFailing has the same rule as `outage`.
_FEWEST_TENANTS = 5
_ADVICE = with_copy_warning(
    "see the errors with `relay endpoint list --state failing`; if the endpoints respond, compare the rejected jobs "
    "with earlier jobs; if not, check the replicas' DNS, firewall, proxy and certificates"
)


@dataclass(frozen=True, slots=True)
class Census:
    """All endpoints together. If `more`, `waiting_more` or `dead_more` is set, those counts have stopped early.

    An endpoint is `failing` if it is active and its last attempt has failed. `failing_tenants` have such an endpoint,
    and `newly_failing_tenants` one that began to fail within the last hour. `pending` and `blocked` jobs are waiting.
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
        """The active endpoints that do not fail."""
        return self.total - self.failing - self.paused - self.disabled

    @property
    def waiting(self) -> int:
        """The jobs that are pending or blocked."""
        return self.pending + self.blocked


def sum_counts(several: Sequence[Census]) -> Census:
    """Returns the endpoints of several databases together."""
    columns = zip(*map(astuple, several), strict=True)
    values: list[Any] = [any(each) if isinstance(each[0], bool) else sum(each) for each in columns]
    return Census(*values)


class SummaryPart(NamedTuple):
    """A part of the summary line, and the field of the census that it counts."""

    field: str
    text: str


def summary_parts(census: Census) -> list[SummaryPart]:
    """Returns the parts of the line, the total first. Paused endpoints and dead jobs appear only if there are any."""
    plus = "+" if census.more else ""
    found = [
        SummaryPart("total", _counted(census.total, "endpoint", more=census.more)),
        SummaryPart("failing", f"{census.failing:,}{plus} failing"),
        SummaryPart("paused", f"{census.paused:,}{plus} paused"),
        SummaryPart("disabled", f"{census.disabled:,}{plus} disabled"),
        SummaryPart("waiting", f"{_counted(census.waiting, 'job', more=census.waiting_more)} waiting"),
        SummaryPart("dead", _counted(census.dead, "dead letter", more=census.dead_more)),
    ]
    return [each for each in found if each.field not in {"paused", "dead"} or getattr(census, each.field)]


def format_summary(census: Census, *, with_jobs: bool = True) -> str:
    """Returns a line such as `3 endpoints: 1 failing, 1 disabled, 5 jobs waiting`."""
    total, *others = (each.text for each in summary_parts(census) if with_jobs or each.field not in {"waiting", "dead"})
    return f"{total}: {', '.join(others)}"


def detect_outage(census: Census, delivered_per_h: float) -> Advice | None:
    """Returns a sentence if so many endpoints fail at once that their tenants are unlikely to be the cause.

    An endpoint without jobs cannot fail. So where most endpoints rarely get one, an outage shows in another way: more
    tenants begin to fail than jobs are delivered.
    """
    if census.failing_tenants >= _FEWEST_TENANTS and census.failing > census.healthy:
        cause = f"{census.failing:,} of {census.failing + census.healthy:,} active endpoints are failing"
        return Advice(cause, _ADVICE, "; ")
    if census.newly_failing_tenants >= _FEWEST_TENANTS and census.newly_failing_tenants > delivered_per_h:
        tenants = pluralize(census.newly_failing_tenants, "tenant")
        cause = f"endpoints of {tenants} started failing within the last hour, and almost no jobs are being delivered"
        return Advice(cause, _ADVICE, "; ")
    return None


def _counted(number: int, noun: str, *, more: bool) -> str:
    return pluralize(number, noun, cap=0 if more else None)
