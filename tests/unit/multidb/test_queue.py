"""The circuit breaker events that a shared destination queue logs, overall and for individual databases."""

import logging
import time
from dataclasses import replace

import pytest

from relay.model.delivery import AttemptResult, Settlement
from relay.model.destination import Destination
from relay.multidb.queue import SharedQueue
from tests.support.engine.jobs import FAILURE
from tests.support.engine.stage import job
from tests.support.log_records import relay_records

SHOP = Destination("shop", "http://127.0.0.1/", max_in_flight=3)


def logged(caplog: pytest.LogCaptureFixture, *attempts: tuple[str, str]) -> list[str]:
    """Runs the given (database, health signal) attempts, and returns the logged events."""
    caplog.set_level(logging.INFO)
    queue = SharedQueue(SHOP)
    for database, signal in attempts:
        sent = queue.start(replace(job(1), database_name=database), time.monotonic())
        ended = Settlement(sent, "done") if signal == "healthy" else Settlement(sent, "pending", failure=FAILURE)
        queue.finish(sent, AttemptResult(ended, signal), time.monotonic(), 0.5)
    return [each.getMessage() for each in relay_records(caplog)]


def test_database_breaker_events_are_logged_if_only_one_databases_jobs_fail(caplog) -> None:
    events = logged(caplog, *[("a", "server_error"), ("b", "healthy")] * 20, ("a", "healthy"))
    assert events == ["database_breaker_opened", "database_breaker_closed"]


def test_only_the_destination_breaker_is_logged_if_all_databases_jobs_fail(caplog) -> None:
    assert logged(caplog, *[("a", "server_error"), ("b", "server_error")] * 20) == ["breaker_opened"]


def test_flapping_breaker_is_logged_only_once(caplog) -> None:
    assert logged(caplog, *([("", "server_error")] * 10 + [("", "healthy")]) * 5) == [
        "breaker_opened",
        "breaker_closed",
    ]
