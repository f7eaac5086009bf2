"""The report of a retry whose endpoint keeps its planned probe."""

from relay.operator.bulk.report import Report
from relay.operator.bulk.retry_rules import report_locked_probe


def test_the_other_retried_jobs_of_the_endpoint_still_count() -> None:
    report = Report("retry", dry_run=False, changed=5, destinations={"ep.1": 5})
    report_locked_probe(report, "ep.1", 3)
    assert (report.changed, report.left, report.destinations) == (2, 3, {"ep.1": 2})
