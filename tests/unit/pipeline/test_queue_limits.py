"""What holds back the queue of a destination, and what ends that."""

import logging
import time
from dataclasses import replace

import pytest

from relay.model.delivery import AttemptResult, Settlement
from relay.model.destination import Destination
from relay.pipeline.queue import DestinationQueue
from tests.integration.database.jobs import FAILURE
from tests.integration.pipeline.stage import job
from tests.support.logged import records

SHOP = Destination("shop", "http://127.0.0.1/", max_in_flight=3)
LIMITED = replace(SHOP, rate_per_s_total=100.0)


def test_a_new_rate_limit_for_the_fleet_starts_no_job_before_the_replica_has_its_share() -> None:
    queue = DestinationQueue(SHOP)
    queue.configure(LIMITED)
    assert queue.flow.free(time.monotonic()) == 0


def test_a_removed_rate_limit_for_the_fleet_holds_no_job_back() -> None:
    queue = DestinationQueue(LIMITED)
    queue.configure(SHOP)
    assert queue.flow.free(time.monotonic()) == SHOP.max_in_flight


def test_the_breaker_of_a_database_closes_with_its_first_success(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    queue, sent = DestinationQueue(SHOP), replace(job(1), database="a")
    queue.blame.suspects.add("a")
    failed = AttemptResult(Settlement(sent, "pending", failure=FAILURE), "failure")
    for result in (failed, AttemptResult(Settlement(sent, "done"), "success")):
        queue.flow.take(0.0)
        queue.finish(sent, result, 0.0, 0.5)
    assert [each.getMessage() for each in records(caplog)] == ["database_breaker_opened", "database_breaker_closed"]
