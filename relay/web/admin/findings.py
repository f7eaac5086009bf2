"""Which findings a page collapses, and the page and example job of each finding."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from relay.model.captures import ERROR_DESTINATION
from relay.model.finding import Finding, FindingCode
from relay.operator.status.snapshot import DestinationStatus
from relay.web.admin.links import ENDPOINT_COUNT_PATHS, dead_path, jobs_path

# These end when a receiver is repaired, and the table of destinations shows them too.
_OF_RECEIVERS: frozenset[FindingCode] = frozenset({"destination_failing", "jobs_failing"})
_ALWAYS_SHOWN = 3
# One mistake can give a thousand destinations the same finding.
_MOST_OF_A_CODE = 20
_MOST_EXAMPLES = 100
# A cause names its job before it quotes the error.
_NAMED_JOB = re.compile(r"(?:^|; see |\()job ([0-9]+)")


def split_collapsed(findings: Sequence[Finding]) -> tuple[list[Finding], list[Finding]]:
    """Divides the findings, to leave room for the table. Those that need a person to act on the relay are shown."""
    shown, folded, seen = list[Finding](), list[Finding](), Counter[FindingCode]()
    for place, each in enumerate(findings):
        seen[each.code] += 1
        needs_person = each.code not in _OF_RECEIVERS and seen[each.code] <= _MOST_OF_A_CODE
        (shown if place < _ALWAYS_SHOWN or needs_person else folded).append(each)
    return shown, folded


def example_jobs(findings: Sequence[Finding], statuses: Mapping[str, DestinationStatus]) -> dict[Finding, int]:
    """Returns the id of the job whose response illustrates each finding about failed deliveries."""
    examples = dict[Finding, int]()
    shown, folded = split_collapsed(findings)
    for each in [*shown, *folded][:_MOST_EXAMPLES]:
        if each.code == "destination_failing" and (error := statuses[each.subject].last_error) and error.job_id:
            examples[each] = error.job_id
        elif each.code in {"jobs_failing", "dead_letters"} and (named := _NAMED_JOB.search(each.cause)):
            examples[each] = int(named[1])
    return examples


def finding_detail(found: Finding) -> str:
    """Returns the cause without what the headline already says. It is empty if nothing remains."""
    if found.code == "jobs_unrouted":
        topic = found.cause.partition(" with the topic ")[2]
        return topic and f"first topic: {topic}"
    if found.code == "capture_truncated":
        return re.sub(r"^.* was truncated at [^,]+, which", "TRUNCATE", found.cause)
    return found.cause


def finding_path(found: Finding) -> str | None:
    """Returns the path of what a finding is about, below the dashboard's own; None if no page has it."""
    match found.code:
        case "dead_letters":
            return dead_path(destination=found.subject)
        case "jobs_expired":
            return jobs_path(destination=found.subject, discard_reason="expired")
        case "destination_failing" | "jobs_failing" | "jobs_overdue" | "jobs_orphaned":
            return jobs_path(destination=found.subject, status="waiting")
    # An unregistered destination has no page.
    if found.destination and found.code != "destination_unregistered":
        return f"/destinations/{quote(found.subject, safe='')}"
    return _PATHS.get(found.code)


_PATHS: dict[FindingCode, str] = {
    "jobs_unrouted": jobs_path(status="unrouted"),
    "capture_broken": "/captures",
    "capture_truncated": "/captures",
    "capture_rows_unusable": jobs_path(destination=ERROR_DESTINATION, status="pending"),
    "proxy_down": ENDPOINT_COUNT_PATHS["waiting"],
    "endpoints_overdue": ENDPOINT_COUNT_PATHS["waiting"],
    "endpoints_failing": ENDPOINT_COUNT_PATHS["failing"],
}
