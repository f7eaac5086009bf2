"""Presents findings (diagnosed problems) on the dashboard: which to collapse, their links and their example jobs."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from relay.model.captures import ERROR_DESTINATION
from relay.model.finding import Finding, FindingCode
from relay.operator.status.snapshot import DestinationStatus
from relay.web.admin.links import ENDPOINT_COUNT_PATHS, dead_path, jobs_path

# Problems that the dashboard may hide in a collapsed list. They end when the receiver recovers, and the destination
# table shows them too.
_RECEIVER_CODES: frozenset[FindingCode] = frozenset({"destination_failing", "jobs_failing"})
_ALWAYS_SHOWN = 3
# Keeps the list short when one mistake causes the same finding for a thousand destinations.
_MAX_SHOWN_PER_CODE = 20
_MAX_EXAMPLES = 100
# Extracts the job id from a finding's cause. Use the first match: the quoted error that follows could also match.
_NAMED_JOB = re.compile(r"(?:^|; see |\()job ([0-9]+)")


def split_collapsed(findings: Sequence[Finding]) -> tuple[list[Finding], list[Finding]]:
    """Returns (shown, collapsed) findings. The first few are shown, as are those that need operator action."""
    shown, collapsed, seen = list[Finding](), list[Finding](), Counter[FindingCode]()
    for index, finding in enumerate(findings):
        seen[finding.code] += 1
        needs_operator = finding.code not in _RECEIVER_CODES and seen[finding.code] <= _MAX_SHOWN_PER_CODE
        (shown if index < _ALWAYS_SHOWN or needs_operator else collapsed).append(finding)
    return shown, collapsed


def example_jobs(findings: Sequence[Finding], statuses: Mapping[str, DestinationStatus]) -> dict[Finding, int]:
    """Maps each finding about failed deliveries to the id of a job whose response serves as an example."""
    examples = dict[Finding, int]()
    shown, collapsed = split_collapsed(findings)
    for finding in [*shown, *collapsed][:_MAX_EXAMPLES]:
        if finding.code == "destination_failing" and (error := statuses[finding.subject].last_error) and error.job_id:
            examples[finding] = error.job_id
        elif finding.code in {"jobs_failing", "dead_letters"} and (match := _NAMED_JOB.search(finding.cause)):
            examples[finding] = int(match[1])
    return examples


def finding_detail(finding: Finding) -> str:
    """Returns the finding's cause without the text that repeats its headline. The result may be empty."""
    if finding.code == "jobs_unrouted":
        topic = finding.cause.partition(" with the topic ")[2]
        return topic and f"first topic: {topic}"
    if finding.code == "capture_truncated":
        return re.sub(r"^.* was truncated at [^,]+, which", "TRUNCATE", finding.cause)
    return finding.cause


def finding_path(finding: Finding) -> str | None:
    """Returns the dashboard-relative path of the page for a finding's subject, or None if there is no such page."""
    match finding.code:
        case "dead_letters":
            return dead_path(destination=finding.subject)
        case "jobs_expired":
            return jobs_path(destination=finding.subject, discard_reason="expired")
        case "destination_failing" | "jobs_failing" | "jobs_overdue" | "jobs_orphaned":
            return jobs_path(destination=finding.subject, status="waiting")
    # An unregistered destination has no page.
    if finding.destination and finding.code != "destination_unregistered":
        return f"/destinations/{quote(finding.subject, safe='')}"
    return _PATHS.get(finding.code)


_PATHS: dict[FindingCode, str] = {
    "jobs_unrouted": jobs_path(status="unrouted"),
    "capture_broken": "/captures",
    "capture_truncated": "/captures",
    "capture_missed_changes": "/captures",
    "capture_stuck": "/captures",
    "capture_held": "/captures",
    "capture_documents_unusable": "/captures",
    "capture_rows_unusable": jobs_path(destination=ERROR_DESTINATION, status="pending"),
    "proxy_down": ENDPOINT_COUNT_PATHS["waiting"],
    "endpoints_overdue": ENDPOINT_COUNT_PATHS["waiting"],
    "endpoints_failing": ENDPOINT_COUNT_PATHS["failing"],
}
