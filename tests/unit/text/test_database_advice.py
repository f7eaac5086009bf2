"""The advice for a database error fits its cause."""

import pytest
from psycopg import errors

from relay.database.connection.errors import to_relay_error
from relay.rules.diagnosis.replica_findings import parse_findings

DISK_FULL = 'could not extend file "base/5/16402": No space left on device'


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (errors.DiskFull(DISK_FULL), "add disk space"),
        (errors.FeatureNotSupported("cannot set transaction read-write mode during recovery"), "is a standby"),
        (errors.QueryCanceled("canceling statement due to statement timeout"), "statement_timeout_s"),
    ],
)
def test_command_error_includes_the_advice_for_its_cause(error, advice):
    assert advice in str(to_relay_error(error))


def test_statement_canceled_by_an_administrator_is_not_blamed_on_the_timeout():
    error = errors.QueryCanceled("canceling statement due to user request")
    assert "statement_timeout_s" not in str(to_relay_error(error))


def test_replica_that_fails_on_a_full_disk_is_not_told_to_check_grants():
    cause = f"the claim loop keeps failing ({DISK_FULL})"
    [finding] = parse_findings([{"code": "replica_failing", "cause": cause, "since": 0}])
    assert ("add disk space" in finding.remedy, "grants" in finding.remedy) == (True, False)
