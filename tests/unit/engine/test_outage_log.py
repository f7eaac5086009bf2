"""Which destination failures and recoveries are logged."""

import logging

import pytest

from relay.engine.dispatch.failure_detector import FailedAttempt, FailureDetector
from relay.engine.dispatch.outage_log import OutageLog
from relay.engine.fleet.health_decision import StoredHealth, evaluate_failures
from relay.model.delivery import AttemptError, ErrorClass
from tests.support.log_records import relay_records


@pytest.fixture
def log(caplog):
    caplog.set_level(logging.INFO, "relay")
    return OutageLog("shop")


def retry_at(at_s):
    failure = AttemptError(ErrorClass.STATUS, "401 Unauthorized", 0.01, 401)
    return FailedAttempt(1, at_s, failure, may_be_poison=True, is_first_failure=False)


def events(caplog):
    return [each.getMessage() for each in relay_records(caplog)]


@pytest.mark.parametrize(("at_s", "is_logged"), [(9, False), (10, True)])
def test_destination_is_confirmed_as_failing_only_after_10_s_without_a_delivery(at_s, is_logged):
    assert evaluate_failures([(retry_at(at_s), 1.0)], StoredHealth(delivered_s=0.0), 300.0).is_confirmed == is_logged


def test_deliveries_from_one_database_do_not_hide_failures_from_another(log, caplog):
    for at_s in range(10):
        log.record_delivery("south", at_s)
        log.record_failure("south", retry_at(at_s), 1, is_confirmed=False)
        log.record_failure("north", retry_at(at_s), 1, is_confirmed=True)
    assert (events(caplog), relay_records(caplog)[0].fields["database"]) == (["destination_failing"], "north")
    log.record_delivery("north", 10)
    assert events(caplog)[1:] == ["destination_recovered"]


def test_still_failing_log_event_counts_all_attempts_since_the_first_failure(log, caplog):
    for at_s in range(0, 400, 100):
        log.record_failure("", retry_at(at_s), 25, is_confirmed=True)
    assert events(caplog) == ["destination_failing", "destination_still_failing"]
    assert relay_records(caplog)[1].fields["attempts"] == 100


@pytest.mark.parametrize("others_deliver", [True, False])
def test_replica_is_faulty_if_it_fails_while_other_replicas_deliver_even_with_late_reports(others_deliver):
    health = FailureDetector()
    for now_s in range(60):
        health.count_failure(now_s)
        health.record_fleet_delivery(now_s - 8 if others_deliver else -8)
    assert health.is_replica_faulty(60) == others_deliver
