"""Converts findings (diagnosed delivery problems) to `relay check` results."""

from collections.abc import Iterator, Mapping, Sequence

from relay.model.finding import Finding, FindingCode
from relay.operator.check_result import CheckResult
from relay.text.messages import Message

# The subject under which `relay check` prints a finding. Any other finding is printed under its code.
_SUBJECTS: Mapping[FindingCode, str] = {
    "database_list_faulty": "list",
    "no_replica": "served",
    "destination_unserved": "served",
    "destination_unregistered": "registry",
    "replicas_disagree": "replicas",
    "capture_broken": "captures",
    "capture_rows_unusable": "captures",
    "capture_truncated": "captures",
    "capture_missed_changes": "captures",
    "capture_stuck": "captures",
    "capture_held": "captures",
    "capture_documents_unusable": "captures",
    "proxy_down": "tenants",
    "endpoints_failing": "tenants",
    "endpoint_topics_missing": "tenants",
    "endpoints_unusable": "tenants",
    "endpoints_overdue": "tenants",
    "endpoint_topic_unlisted": "tenants",
}


def finding_to_result(finding: Finding) -> CheckResult:
    """Converts a finding to a check result.

    Only a broken capture fails the check. Other findings are warnings, because a failed check would block the very
    deployment that is meant to end the outage.
    """
    message = Message(finding.subject, ": ", finding.message) if finding.destination else finding.message
    subject = _SUBJECTS.get(finding.code, finding.code)
    return CheckResult(subject, "fault" if finding.code == "capture_broken" else "warning", message, (finding,))


def add_unreported_findings(results: Sequence[CheckResult], findings: Sequence[Finding]) -> Iterator[CheckResult]:
    """Yields `results`, followed by one new result for each finding that `results` does not already report."""
    yield from results
    reported = {finding for result in results for finding in result.findings}
    yield from (finding_to_result(finding) for finding in findings if finding not in reported)
