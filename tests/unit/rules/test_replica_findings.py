"""Which of a replica's findings about itself a visit records."""

import pytest

from relay.rules.diagnosis.replica_findings import ReplicaFindings


@pytest.mark.parametrize(("age_s", "further"), [(299, []), (300, ["database_list_faulty"])])
def test_a_visit_records_a_fault_of_the_list_only_when_it_has_lasted(age_s, further):
    findings = ReplicaFindings()
    findings.record("configuration_refused", "invalid", 1_000)
    findings.record("database_list_faulty", "unreadable", 1_000)

    assert [each["code"] for each in findings.for_visits(1_000 + age_s)] == ["configuration_refused", *further]
