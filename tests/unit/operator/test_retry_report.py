"""The report of a bulk retry that could not reschedule an endpoint's probe."""

from relay.operator.bulk.report import Report
from relay.operator.bulk.retry_rules import report_locked_probe


def test_retry_report_subtracts_only_the_jobs_waiting_on_a_locked_endpoint_probe() -> None:
    report = Report("retry", dry_run=False, changed=5, destinations={"ep.1": 5})
    report_locked_probe(report, "ep.1", 3)
    assert (report.changed, report.left, report.destinations) == (2, 3, {"ep.1": 2})
