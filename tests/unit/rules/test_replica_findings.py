"""Which of a replica's findings about itself are recorded when it visits a sleeping database."""

import pytest

from relay.rules.diagnosis.replica_findings import ReplicaFindings


@pytest.mark.parametrize(("age_s", "further"), [(299, []), (300, ["database_list_faulty"])])
def test_database_list_error_is_stored_in_a_sleeping_database_only_after_5_minutes(age_s, further):
    findings = ReplicaFindings()
    findings.record("configuration_refused", "invalid", 1_000)
    findings.record("database_list_faulty", "unreadable", 1_000)

    assert [each["code"] for each in findings.for_visits(1_000 + age_s)] == ["configuration_refused", *further]
