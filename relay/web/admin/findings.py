"""How the dashboard shows the findings: where each leads, and which destinations come first."""

from collections.abc import Sequence

from relay.model.captures import FAULT_DESTINATION
from relay.model.finding import Code, Finding
from relay.operator.destinations.configured import DestinationView
from relay.web.admin.links import CENSUS_PATHS, dead_path, jobs_path


def finding_path(found: Finding) -> str | None:
    """Returns the path of what a finding is about, below the dashboard's own; None if no page has it."""
    match found.code:
        case "dead_letters":
            return dead_path(destination=found.subject)
        case "jobs_expired":
            return jobs_path(destination=found.subject, discard_reason="expired")
        case "destination_failing" | "jobs_failing" | "jobs_overdue" | "jobs_orphaned":
            return jobs_path(destination=found.subject, status="waiting")
    return _PATHS.get(found.code)


_PATHS: dict[Code, str] = {
    "jobs_unrouted": jobs_path(status="unrouted"),
    "capture_broken": "/captures",
    "capture_rows_unusable": jobs_path(destination=FAULT_DESTINATION, status="pending"),
    "proxy_down": CENSUS_PATHS["waiting"],
    "endpoints_overdue": CENSUS_PATHS["waiting"],
    "endpoints_failing": CENSUS_PATHS["failing"],
}


def codes_by_destination(findings: Sequence[Finding]) -> dict[str, list[Code]]:
    """Returns the codes of each destination that has a finding, in the order of the findings."""
    codes: dict[str, list[Code]] = {}
    for each in findings:
        if each.destination:
            codes.setdefault(each.destination, []).append(each.code)
    return codes


def troubled_first(destinations: Sequence[DestinationView], findings: Sequence[Finding]) -> list[DestinationView]:
    """Sorts destinations: those with a finding in the order of their first one, and then the others."""
    ranks = {name: rank for rank, name in enumerate(codes_by_destination(findings))}
    return sorted(destinations, key=lambda each: ranks.get(each.status.name, len(ranks)))
