"""Summarizes the states that all replicas report for a destination in one sentence."""

import pytest

from relay.model.destination_state import DestinationState
from relay.rules.diagnosis.destination_condition import Condition, describe_blocker, summarize

NOW_S = 1_000.0
ERROR = {"at": 990.0, "class": "status", "detail": "503 Service Unavailable", "trace_id": None}
OPEN = {"breaker": "open", "until": 1_012.0, "error": ERROR}
FULL = {"learned": {"at_once": 4, "per_s": 40.3}}


@pytest.mark.parametrize(
    ("replicas", "states", "message"),
    [
        (2, [], None),
        (2, [{"error": ERROR}], None),
        (1, [OPEN], "requests are failing (503 Service Unavailable); backing off, next try in 12 s"),
        (1, [{"breaker": "open", "until": 999.0}], "requests are failing; backing off, next try due now"),
        (3, [OPEN, {**OPEN, "until": 1_005.0}],
         "requests are failing on 2 of 3 replicas (503 Service Unavailable); backing off, next try in 5 s"),
        (2, [OPEN, {"breaker": "held", "until": 1_600.0}],
         "waiting on 1 of 2 replicas because the receiver sent Retry-After; next try in 10 min"),
        (1, [{"breaker": "half_open", "until": 999.0}],
         "recent requests failed; normal sending resumes once a request succeeds"),
        (1, [{"short_of": "connections", "limit": "rate"}],
         "slowed by connection_budget, a replica's limit on open connections"),
        (1, [{"breaker": "half_open", "until": 999.0, "short_of": "connections"}],
         "recent requests failed; slowed by connection_budget, a replica's limit on open connections"),
        (1, [{**OPEN, "sifts": True}],
         "requests are failing (503 Service Unavailable); new jobs are still tried, but retries are backing off"),
        (3, [FULL, FULL, OPEN],
         "slowed because the receiver is at capacity: at most 8 requests at a time and 81 per second"),
        (1, [{**FULL, **OPEN}], "requests are failing (503 Service Unavailable); backing off, next try in 12 s"),
        (0, [], "no connected replica has this destination configured"),
    ],
)  # fmt: skip
def test_blocker_description_reports_the_worst_state_among_the_replicas(
    replicas: int, states: list[dict[str, object]], message: str | None
) -> None:
    assert describe_blocker(summarize(replicas, states, NOW_S)) == message


def test_destination_state_keeps_the_json_keys_that_earlier_releases_read() -> None:
    stored = {
        **FULL, "breaker": "held", "until": 9.0, "since": 1.0, "server": "a", "failures": 2, "excused": True,
        "sifts": True, "limited": True, "limit": "rate", "short_of": "connections", "error": {**ERROR, "job": 7},
        "probes": 3, "window": 4,
    }  # fmt: skip
    assert DestinationState.from_json({**stored, "of_a_later_release": 1}).to_json() == stored
    assert DestinationState().to_json() == {}


def test_summary_uses_the_newest_error_among_the_replicas() -> None:
    older = {"error": {**ERROR, "at": 900.0, "detail": "older"}}
    error = summarize(2, [older, {"error": ERROR}], NOW_S).error
    assert error is not None
    assert (error.detail, error.at.timestamp()) == ("503 Service Unavailable", 990.0)


def test_destination_without_a_reported_state_is_described_as_no_replica_connected() -> None:
    assert describe_blocker(None) == "no replica is connected"
    assert Condition().replicas == 0


@pytest.mark.parametrize(
    ("limit", "message"),
    [
        ("rate", "slowed by the rate limit"),
        ("payload", "slowed by payload_budget_bytes, a replica's memory limit for payloads"),
        ("total", "slowed by max_in_flight_total, the limit on concurrent requests"),
    ],
)
def test_blocker_description_identifies_the_limit_that_delays_due_jobs(limit: str, message: str) -> None:
    assert describe_blocker(summarize(2, [{"limit": limit}], NOW_S)) == message
