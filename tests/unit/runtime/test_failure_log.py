"""Which failures get a line in the log."""

import logging

import pytest

from relay.model.delivery import ErrorClass, Failure, Job, Settlement
from relay.operator.direct_delivery import unstored_job
from relay.runtime.failure_log import FailureLog
from tests.support.logged import records
from tests.support.waiting import eventually

FAILURE = Failure(ErrorClass.STATUS, "401 Unauthorized", 0.01)


@pytest.fixture(autouse=True)
def _at_info(caplog):
    caplog.set_level(logging.INFO, "relay")


def job(destination, database) -> Job:
    return unstored_job(destination, "t", "{}", database)


def failed(destination="shop", database=""):
    return Settlement(job(destination, database), "pending", failure=FAILURE)


def delivered(database=""):
    return Settlement(job("shop", database), "done")


def events(caplog):
    return [each.getMessage() for each in records(caplog)]


async def logged(caplog, lines):
    await eventually(lambda: len(records(caplog)) >= lines)


async def test_failures_among_deliveries_get_no_line(caplog):
    log = FailureLog(quiet_s=3_600)
    for each in [delivered(), failed(), failed()] * 100 + [delivered()]:
        log.ended(each)
    assert events(caplog) == []


async def test_a_failure_after_a_delivery_gets_its_line_without_a_further_attempt(caplog):
    log = FailureLog(quiet_s=0.01)
    log.ended(delivered())
    log.ended(failed())
    await logged(caplog, 1)
    assert events(caplog) == ["destination_failing"]


async def test_the_deliveries_of_one_database_do_not_hide_the_failures_of_another(caplog):
    log = FailureLog(quiet_s=3_600)
    for each in [delivered("south"), failed(database="south"), failed(database="north")] * 10:
        log.ended(each)
    assert [(each.getMessage(), each.fields["database"]) for each in records(caplog)] == [
        ("destination_failing", "north")
    ]
    log.ended(delivered("north"))
    assert events(caplog)[1:] == ["destination_recovered"]


async def test_one_reminder_counts_all_failures_since_the_first(caplog):
    log = FailureLog(remind_s=0.5)
    for each in [failed()] * 100:
        log.ended(each)
    await logged(caplog, 2)
    assert events(caplog) == ["destination_failing", "destination_still_failing"]
    assert records(caplog)[1].fields["attempts"] == 100


async def test_endpoints_share_a_line(caplog):
    log = FailureLog(remind_s=0.5)
    for each in [failed(f"ep.{number % 10}") for number in range(101)]:
        log.ended(each)
    await logged(caplog, 2)
    assert [each.fields for each in records(caplog)] == [
        {"attempts": 1, "endpoints": 1},
        {"attempts": 100, "endpoints": 10},
    ]
