"""The page to which each finding leads."""

from relay.model.captures import FAULT_DESTINATION
from relay.model.finding import Code, Finding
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
