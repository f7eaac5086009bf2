"""Shows the findings as lines of `relay check`."""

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
    "proxy_down": "tenants",
    "endpoints_failing": "tenants",
    "endpoint_topics_missing": "tenants",
    "endpoints_unusable": "tenants",
    "endpoints_overdue": "tenants",
}


def finding_to_result(found: Finding) -> CheckResult:
    """Returns a finding as a line of `relay check`.

    Only a broken capture is a fault. Other findings are warnings, because a fault would stop the deployment that is
    meant to end the outage.
    """
    sentence = Message(found.subject, ": ", found.message) if found.destination else found.message
    subject = _SUBJECTS.get(found.code, found.code)
    return CheckResult(subject, "fault" if found.code == "capture_broken" else "warning", sentence, (found,))


def add_unreported_findings(verdicts: Sequence[CheckResult], findings: Sequence[Finding]) -> Iterator[CheckResult]:
    """Yields the verdicts, and one for each finding that none of them reports."""
    yield from verdicts
    reported = {found for each in verdicts for found in each.findings}
    yield from (finding_to_result(each) for each in findings if each not in reported)
