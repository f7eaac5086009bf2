"""The text that explains each state of a job to an operator."""

import dataclasses
from datetime import UTC, datetime, timedelta

import pytest

from relay.endpoints.explanation import EndpointCondition
from relay.model.destination import RetryLimits, RetryPolicy
from relay.model.job_state import EarlierDelivery, FailedAttempt, Holder, JobState, LastOperation
from relay.model.timeline import DeliveryHistory, SentRequest
from relay.operator.jobs.explanation import explain_endpoint_job, explain_job
from relay.operator.jobs.retry_outlook import describe_failures, describe_giving_up
from relay.rules.diagnosis.destination_condition import Condition
from relay.rules.diagnosis.expired_leases import LEASE_ADVICE

AT = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
HOLDER = Holder(
    id=41, status="pending", attempts=3, max_attempts=None, due_in_s=12.2, locked_by=None, finished_at=None,
    detail="503 Service Unavailable",
)  # fmt: skip
FAILURE = FailedAttempt(3, 3, AT, "r1", "status", 503, 0.1, "503 Service Unavailable", None, "", None)
EXPIRED = FailedAttempt(1, 1, AT, "r1", "lease_expired", None, 60.0, "the lease expired", None, "", None)
PLAIN = JobState(
    id=42, sequence=42, destination="billing", topic="order.paid", entity_key=None, idempotency_key="k",
    status="pending",
    priority=1, attempts=0, claims=0, max_attempts=None, holds_lane=True, redrive=False, created_at=AT,
    scheduled_at=None, run_at=AT, finished_at=None, locked_by=None, answer=None, duration_s=None, locked_until=None,
    content_type="application/json", traceparent=None, body_bytes=2, due_in_s=-3.0, lease_left_s=None,
    registered=True, paused_why=None, ahead=0, holder=None, operation=None, failures=(),
)  # fmt: skip


def explain(*, budget: int | None = 12, replicas: int = 1, holder: Holder | None = None, **changes: object) -> str:
    changed = dataclasses.replace(PLAIN, holder=holder, **changes)  # type: ignore[arg-type]
    return explain_job(
        changed, max_attempts=budget, condition=Condition(replicas) if replicas else None, replicas=replicas
    )


def behind(*, budget: int | None = 12, replicas: int = 1, **changes: object) -> str:
    """Returns what a blocked job's explanation says about its lane holder, job 41. `changes` modify the holder."""
    holder = dataclasses.replace(HOLDER, **changes)  # type: ignore[arg-type]
    text = explain(budget=budget, replicas=replicas, status="blocked", entity_key="order-1", holder=holder)
    start = "waiting for job 41 of the same entity, which "
    assert text.startswith(start)
    return text.removeprefix(start)


def test_blocked_job_shows_the_next_retry_and_last_error_of_the_job_blocking_it() -> None:
    assert behind() == "will be retried in 12 s; last error: 503 Service Unavailable"


def test_blocked_job_shows_the_max_attempts_of_the_job_blocking_it() -> None:
    assert behind(status="running", max_attempts=5).endswith("attempt 3 of 5")


def test_blocked_job_omits_the_blocking_jobs_max_attempts_if_unknown() -> None:
    assert behind(status="running", budget=None).endswith("attempt 3")


def test_blocked_job_reports_that_the_blocking_job_is_due_but_no_replica_is_connected() -> None:
    assert behind(attempts=0, due_in_s=-1.0, replicas=0) == "is due; no replica is connected"


def test_blocked_job_shows_when_the_scheduled_job_blocking_it_is_due() -> None:
    assert behind(attempts=0, due_in_s=7200.0) == "is due in 2 h"


def test_blocked_job_shows_the_replica_and_attempt_of_the_running_job_blocking_it() -> None:
    assert behind(status="running", locked_by="r1") == "is running on replica r1, attempt 3 of 12"


def test_blocked_job_suggests_redriving_or_discarding_the_dead_letter_blocking_it() -> None:
    expected = "became a dead letter at 2026-01-02 03:04:05Z: 503 Service Unavailable; redrive or discard that job"
    assert behind(status="dead", finished_at=AT) == expected


def test_due_job_is_reported_as_waiting_for_a_free_slot() -> None:
    assert explain() == "due for 3 s; waiting for a free slot at billing"


def test_due_job_shows_how_many_due_jobs_are_ahead_of_it() -> None:
    assert (
        explain(ahead=2) == "due for 3 s; waiting for a free slot at billing, behind 2 due jobs with the same priority"
    )


def test_due_job_reports_that_no_replica_is_connected() -> None:
    assert explain(replicas=0) == "due for 3 s; no replica is connected"


def test_due_job_reports_that_no_replica_has_its_destination_configured() -> None:
    text = explain_job(PLAIN, max_attempts=None, condition=Condition(), replicas=1)
    assert text == "due for 3 s; no connected replica has this destination configured"


def test_due_job_reports_that_only_some_replicas_have_its_destination_configured() -> None:
    text = explain_job(PLAIN, max_attempts=12, condition=Condition(2), replicas=3)
    assert text == "due for 3 s; waiting for a free slot at billing; configured on only 2 of 3 replicas"


@pytest.mark.parametrize("affected", [1, 2])
def test_due_job_reports_an_open_circuit_only_if_it_is_open_on_all_replicas(affected: int) -> None:
    text = explain_job(PLAIN, max_attempts=12, condition=Condition(2, "open", affected, 12.0), replicas=2)
    waits = (
        "requests are failing on 2 of 2 replicas; backing off, next try in 12 s"
        if affected == 2
        else "waiting for a free slot at billing"
    )
    assert text == f"due for 3 s; {waits}"


def test_due_job_reports_that_its_destination_does_not_exist() -> None:
    assert "destination billing is neither registered nor in this configuration" in explain(
        budget=None, registered=False, replicas=0
    )


def test_job_of_a_paused_destination_shows_the_pause_reason() -> None:
    assert explain(paused_why="maintenance") == "destination billing is paused: maintenance; due for 3 s"


def test_retrying_job_shows_its_next_retry_and_last_error() -> None:
    text = explain(attempts=3, due_in_s=80.0, failures=(FAILURE,))
    assert text == "next retry in 1 min 20 s; last error: 503 Service Unavailable"


def test_scheduled_job_shows_when_it_is_due() -> None:
    assert explain(due_in_s=90_000.0) == "scheduled for 2026-01-02 03:04:05Z, in 1 d 1 h"


def test_running_job_shows_its_replica_attempt_and_lease_expiry() -> None:
    text = explain(status="running", attempts=1, locked_by="r1", lease_left_s=45.0)
    assert text == "running on replica r1, attempt 1 of 12; its lease expires in 45 s"


def test_running_job_with_an_expired_lease_reports_that_it_will_be_reclaimed() -> None:
    text = explain(status="running", attempts=1, locked_by="r1", lease_left_s=-5.0)
    assert text.endswith("; its lease expired 5 s ago, and the next sweep will reclaim the job")


def test_job_running_beyond_max_attempts_reports_its_expired_lease() -> None:
    text = explain(status="running", attempts=13, locked_by="r1", lease_left_s=45.0, failures=(EXPIRED,))
    assert text == (
        "running on replica r1, attempt 13, beyond its limit of 12; its lease expires in 45 s; 1 lease expired "
        f"without a recorded outcome: {LEASE_ADVICE}"
    )


@pytest.mark.parametrize("status", ["pending", "blocked", "done", "dead", "discarded"])
def test_explanation_counts_expired_leases_for_every_job_status(status: str) -> None:
    failures = (EXPIRED, FAILURE, EXPIRED)
    text = explain(status=status, finished_at=AT, attempts=3, failures=failures)
    advice = "" if status in {"done", "discarded"} else f": {LEASE_ADVICE}"
    assert text.endswith(f"; 2 leases expired without a recorded outcome{advice}")
    assert "expired without" not in explain(status=status, finished_at=AT, attempts=1, failures=(FAILURE,))


def test_delivered_job_shows_its_delivery_time() -> None:
    assert explain(status="done", finished_at=AT, attempts=2) == "delivered at 2026-01-02 03:04:05Z"


def test_job_awaiting_a_replay_does_not_report_a_failure_from_before_its_delivery() -> None:
    story = DeliveryHistory([SentRequest(2, "delivered", AT, AT, 2, used_attempt=True)])
    assert explain(due_in_s=5.0, failures=(FAILURE,), story=story) == "scheduled for 2026-01-02 03:04:05Z, in 5 s"


def test_dead_job_reports_that_it_blocks_the_later_jobs_of_its_entity() -> None:
    text = explain(status="dead", finished_at=AT, failures=(FAILURE,), entity_key="order-1")
    start = "dead since 2026-01-02 03:04:05Z: 503 Service Unavailable; "
    assert text == start + "it blocks the later jobs of its entity; redrive or discard it"


@pytest.mark.parametrize(("verb", "word"), [("cancel", "cancelled"), ("discard", "discarded")])
def test_discarded_job_shows_the_operator_and_the_reason(verb: str, word: str) -> None:
    operation = LastOperation(AT, "ada@desk", verb, "withdrawn")
    text = explain(status="discarded", finished_at=AT, operation=operation)
    assert text == f"{word} at 2026-01-02 03:04:05Z by ada@desk: withdrawn"


def test_unrouted_job_suggests_relay_route() -> None:
    assert explain(status="unrouted", destination=None) == (
        "no destination subscribed to topic order.paid when the job was inserted; "
        "`relay route` sends it to the current subscribers"
    )


def test_due_endpoint_job_distinguishes_a_sleeping_database_from_missing_replicas() -> None:
    endpoint = EndpointCondition(
        "active", AT, "tenant", None, sealed=True, fault=None, failing_since=None, failing_why=None, probing=False,
        probe_at=None, first_run_at=AT, blocking_job=None, now=AT,
    )  # fmt: skip
    assert [
        explain_endpoint_job(PLAIN, endpoint, max_attempts=12, replicas=0, asleep=each) for each in (True, False)
    ] == [
        "due for 3 s; the database is sleeping, so the job waits for the next periodic check or wake request",
        "due for 3 s; no replica is connected",
    ]


def test_job_behind_another_blocked_job_reports_waiting_for_the_next_sweep() -> None:
    assert behind(status="blocked") == "is blocked until the next sweep"


@pytest.mark.parametrize(
    ("reason", "said"),
    [
        ("endpoint deleted", ", because its endpoint was deleted"),
        (
            "forbidden",
            " as forbidden, because its topic was not in the catalog, or the endpoint belongs to another tenant",
        ),
    ],
)
def test_job_discarded_for_a_deleted_or_forbidden_endpoint_suggests_no_redrive(reason, said) -> None:
    text = explain(destination="ep.1", status="discarded", finished_at=AT, discard_reason=reason)
    assert text == f"discarded at 2026-01-02 03:04:05Z{said}"


def test_expired_endpoint_job_mentions_endpoints_discard_after_s() -> None:
    text = explain(destination="ep.1", status="discarded", finished_at=AT, discard_reason="expired")
    assert "because it was older than endpoints.discard_after_s" in text


FAILED = SentRequest(1, "failed", AT, AT, 1, used_attempt=True, status=503)
DELIVERED = dataclasses.replace(FAILED, outcome="delivered", status=204)
# The second attempt is due in 10 s, and the third and fourth follow after 20 s and 80 s.
RETRYING = dataclasses.replace(PLAIN, attempts=1, due_in_s=10.0, story=DeliveryHistory([FAILED]))
FOUR_ATTEMPTS = RetryPolicy(max_attempts=4)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "failed once"),
        ({"story": DeliveryHistory()}, None),
        ({"story": DeliveryHistory([FAILED] * 50, forgotten_requests=3)}, "failed at least 50 times"),
        ({"story": DeliveryHistory([FAILED, DELIVERED])}, None),
        ({"story": DeliveryHistory([FAILED, DELIVERED, FAILED, FAILED])}, "failed 2 times"),
        ({"status": "discarded"}, None),
    ],
)
def test_failures_are_counted_since_the_latest_delivery(changes, expected):
    assert describe_failures(dataclasses.replace(RETRYING, **changes)) == expected


@pytest.mark.parametrize(
    ("changes", "max_age_s", "ending"),
    [
        ({}, None, "in 1 min 50 s at the earliest"),
        (
            {"story": DeliveryHistory([FAILED], planned_at=AT + timedelta(minutes=1))},
            None,
            "2 min 50 s at the earliest",
        ),
        ({"max_attempts": 2}, None, "in 10 s at the earliest"),
        ({"attempts": 7, "due_in_s": -5.0}, None, "if the next attempt fails"),
        ({"expires_at": AT + timedelta(seconds=20)}, 40.0, "in 30 s, when the job expires"),
        ({}, 40.0, "in 50 s, when the job expires"),
        ({"created_at": AT - timedelta(hours=1), "scheduled_at": AT}, 40.0, "in 50 s, when the job expires"),
        ({"created_at": AT - timedelta(hours=1)}, 40.0, "has expired, so the relay will discard it"),
        ({}, 3600.0, "in 1 min 50 s at the earliest"),
        ({"revived": True}, 40.0, "in 1 min 50 s at the earliest"),
    ],
)
def test_relay_gives_up_at_the_last_attempt_or_when_the_job_expires(changes, max_age_s, ending):
    text = describe_giving_up(dataclasses.replace(RETRYING, **changes), RetryLimits(FOUR_ATTEMPTS, max_age_s))
    assert (text or "").endswith(ending)


def test_giving_up_is_not_predicted_for_an_unknown_destination_a_dead_letter_or_a_refused_resend():
    refused = dataclasses.replace(
        RETRYING,
        earlier_deliveries=[EarlierDelivery(1, AT, 204, 0.1)],
        story=DeliveryHistory([DELIVERED, dataclasses.replace(FAILED, status=409)]),
    )
    assert describe_giving_up(RETRYING, None) is None
    assert describe_giving_up(dataclasses.replace(RETRYING, status="dead"), RetryLimits(FOUR_ATTEMPTS)) is None
    assert describe_giving_up(refused, RetryLimits(FOUR_ATTEMPTS)) is None
