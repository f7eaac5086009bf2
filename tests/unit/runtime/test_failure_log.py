"""How failed attempts for endpoints are summarized in the log."""

import logging

import pytest

from relay.model.delivery import AttemptError, ErrorClass, Job, Settlement
from relay.operator.direct_delivery import synthetic_job
from relay.runtime.failure_log import EndpointFailureLog
from tests.support.log_records import relay_records
from tests.support.waiting import eventually

FAILURE = AttemptError(ErrorClass.STATUS, "401 Unauthorized", 0.01)


@pytest.fixture(autouse=True)
def _at_info(caplog):
    caplog.set_level(logging.INFO, "relay")


def job(destination, database) -> Job:
    return synthetic_job(destination, "t", "{}", database)


def failed(destination="shop", database=""):
    return Settlement(job(destination, database), "pending", failure=FAILURE)


async def logged(caplog, lines):
    await eventually(lambda: len(relay_records(caplog)) >= lines)


async def test_failures_of_many_endpoints_are_aggregated_into_one_log_line_per_interval(caplog):
    log = EndpointFailureLog(interval_s=0.5)
    for each in [failed(f"ep.{number % 10}") for number in range(101)]:
        log.record(each)
    await logged(caplog, 2)
    assert [each.fields for each in relay_records(caplog)] == [
        {"attempts": 1, "endpoints": 1},
        {"attempts": 100, "endpoints": 10},
    ]
