"""Summarizes the states that all replicas report for a destination in one sentence."""

import pytest

from relay.model.destination_state import DestinationState
from relay.rules.diagnosis.destination_condition import Condition, describe_blocker, summarize

NOW_S = 1_000.0
ERROR = {"at": 990.0, "class": "status", "detail": "503 Service Unavailable", "trace_id": None}
OPEN = {"breaker": "open", "until": 1_012.0, "error": ERROR}
FULL = {"learned": {"at_once": 4, "per_s": 40.3}}


@pytest.mark.parametrize(
    ("replicas", "states", "sentence"),
    [
        (2, [], None),
        (2, [{"error": ERROR}], None),
        (1, [OPEN], "circuit open (503 Service Unavailable); next probe in 12 s"),
        (1, [{"breaker": "open", "until": 999.0}], "circuit open; next probe due now"),
        (3, [OPEN, {**OPEN, "until": 1_005.0}],
         "circuit open on 2 of 3 replicas (503 Service Unavailable); next probe in 5 s"),
        (2, [OPEN, {"breaker": "held", "until": 1_600.0}],
         "on hold on 1 of 2 replicas: the receiver sent Retry-After; next request in 10 min"),
        (1, [{"breaker": "half_open", "until": 999.0}],
         "circuit half-open; the circuit closes if the next probe succeeds"),
        (1, [{"short_of": "connections", "limit": "rate"}],
         "limited: a replica has reached its connection_budget"),
        (1, [{"breaker": "half_open", "until": 999.0, "short_of": "connections"}],
         "circuit half-open; limited: a replica has reached its connection_budget"),
        (1, [{**OPEN, "sifts": True}],
         "circuit open (503 Service Unavailable); untried jobs are still sent, and retries wait for a probe"),
        (3, [FULL, FULL, OPEN],
         "limited: the receiver is at capacity, so it is sent at most 8 requests at a time and 81 per second"),
        (1, [{**FULL, **OPEN}], "circuit open (503 Service Unavailable); next probe in 12 s"),
        (0, [], "no connected replica has this destination configured"),
    ],
)  # fmt: skip
def test_blocker_description_reports_the_worst_state_among_the_replicas(
    replicas: int, states: list[dict[str, object]], sentence: str | None
) -> None:
    assert describe_blocker(summarize(replicas, states, NOW_S)) == sentence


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
    ("limit", "sentence"),
    [
        ("rate", "limited: due jobs are waiting for the rate limit"),
        ("payload", "limited: a replica has reached payload_budget_bytes"),
        ("total", "limited: concurrency has reached max_in_flight_total"),
    ],
)
def test_blocker_description_identifies_the_limit_that_delays_due_jobs(limit: str, sentence: str) -> None:
    assert describe_blocker(summarize(2, [{"limit": limit}], NOW_S)) == sentence
