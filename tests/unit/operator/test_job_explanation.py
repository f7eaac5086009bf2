"""The explanation for each state of a job."""

import dataclasses
from datetime import UTC, datetime

import pytest

from relay.endpoints.explanation import EndpointCondition
from relay.model.job_state import FailedAttempt, Holder, JobState, LastOperation
from relay.model.timeline import SentRequest, Story
from relay.operator.jobs.explanation import explain_endpoint_job, explain_job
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
    id=42, destination="billing", topic="order.paid", entity_key=None, idempotency_key="k", status="pending",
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
    """Returns what `why` says about job 41, which holds the lane of a blocked job. `changes` are fields of job 41."""
    holder = dataclasses.replace(HOLDER, **changes)  # type: ignore[arg-type]
    text = explain(budget=budget, replicas=replicas, status="blocked", entity_key="order-1", holder=holder)
    start = "waiting for job 41 of the same entity, which "
    assert text.startswith(start)
    return text.removeprefix(start)


def test_behind_a_job_that_waits_for_a_retry() -> None:
    assert behind() == "will be retried in 12 s; last error: 503 Service Unavailable"


def test_behind_a_job_with_a_budget_of_its_own() -> None:
    assert behind(status="running", max_attempts=5).endswith("attempt 3 of 5")


def test_behind_a_job_whose_budget_is_not_known_here() -> None:
    assert behind(status="running", budget=None).endswith("attempt 3")


def test_behind_a_due_job_without_a_replica() -> None:
    assert behind(attempts=0, due_in_s=-1.0, replicas=0) == "is due; no replica is connected"


def test_behind_a_scheduled_job() -> None:
    assert behind(attempts=0, due_in_s=7200.0) == "is due in 2 h"


def test_behind_a_running_job() -> None:
    assert behind(status="running", locked_by="r1") == "is running on replica r1, attempt 3 of 12"


def test_behind_a_dead_job() -> None:
    expected = "became a dead letter at 2026-01-02 03:04:05Z: 503 Service Unavailable; redrive or discard that job"
    assert behind(status="dead", finished_at=AT) == expected


def test_due() -> None:
    assert explain() == "due for 3 s; waiting for a free slot at billing"


def test_due_behind_other_jobs() -> None:
    assert (
        explain(ahead=2) == "due for 3 s; waiting for a free slot at billing, behind 2 due jobs with the same priority"
    )


def test_due_without_a_replica() -> None:
    assert explain(replicas=0) == "due for 3 s; no replica is connected"


def test_due_at_a_destination_that_is_not_configured() -> None:
    text = explain_job(PLAIN, max_attempts=None, condition=Condition(), replicas=1)
    assert text == "due for 3 s; no connected replica has this destination configured"


def test_due_at_a_destination_that_some_replicas_lack() -> None:
    text = explain_job(PLAIN, max_attempts=12, condition=Condition(2), replicas=3)
    assert text == "due for 3 s; waiting for a free slot at billing; configured on only 2 of 3 replicas"


@pytest.mark.parametrize("affected", [1, 2])
def test_due_while_the_circuit_is_open_at_some_or_all_replicas(affected: int) -> None:
    text = explain_job(PLAIN, max_attempts=12, condition=Condition(2, "open", affected, 12.0), replicas=2)
    waits = (
        "circuit open on 2 of 2 replicas; next probe in 12 s" if affected == 2 else "waiting for a free slot at billing"
    )
    assert text == f"due for 3 s; {waits}"


def test_due_at_a_destination_that_does_not_exist() -> None:
    assert "destination billing is neither registered nor in this configuration" in explain(
        budget=None, registered=False, replicas=0
    )


def test_paused() -> None:
    assert explain(paused_why="maintenance") == "destination billing is paused: maintenance; due for 3 s"


def test_waiting_for_a_retry() -> None:
    text = explain(attempts=3, due_in_s=80.0, failures=(FAILURE,))
    assert text == "next retry in 1 min 20 s; last error: 503 Service Unavailable"


def test_scheduled() -> None:
    assert explain(due_in_s=90_000.0) == "scheduled for 2026-01-02 03:04:05Z, in 1 d 1 h"


def test_running() -> None:
    text = explain(status="running", attempts=1, locked_by="r1", lease_left_s=45.0)
    assert text == "running on replica r1, attempt 1 of 12; its lease expires in 45 s"


def test_running_with_an_expired_lease() -> None:
    text = explain(status="running", attempts=1, locked_by="r1", lease_left_s=-5.0)
    assert text.endswith("; its lease expired 5 s ago, and the next sweep will reclaim the job")


def test_running_beyond_the_budget_after_an_expired_lease() -> None:
    text = explain(status="running", attempts=13, locked_by="r1", lease_left_s=45.0, failures=(EXPIRED,))
    assert text == (
        "running on replica r1, attempt 13, beyond its limit of 12; its lease expires in 45 s; 1 lease expired "
        f"without a recorded outcome: {LEASE_ADVICE}"
    )


@pytest.mark.parametrize("status", ["pending", "blocked", "done", "dead", "discarded"])
def test_expired_leases_are_counted_in_every_state(status: str) -> None:
    failures = (EXPIRED, FAILURE, EXPIRED)
    text = explain(status=status, finished_at=AT, attempts=3, failures=failures)
    advice = "" if status in {"done", "discarded"} else f": {LEASE_ADVICE}"
    assert text.endswith(f"; 2 leases expired without a recorded outcome{advice}")
    assert "expired without" not in explain(status=status, finished_at=AT, attempts=1, failures=(FAILURE,))


def test_delivered() -> None:
    assert explain(status="done", finished_at=AT, attempts=2) == "delivered at 2026-01-02 03:04:05Z"


def test_a_job_that_waits_for_its_replay_does_not_report_an_old_failure() -> None:
    story = Story([SentRequest(2, "delivered", AT, AT, 2, used_attempt=True)])
    assert explain(due_in_s=5.0, failures=(FAILURE,), story=story) == "scheduled for 2026-01-02 03:04:05Z, in 5 s"


def test_dead_and_blocking_its_entity() -> None:
    text = explain(status="dead", finished_at=AT, failures=(FAILURE,), entity_key="order-1")
    start = "dead since 2026-01-02 03:04:05Z: 503 Service Unavailable; "
    assert text == start + "it blocks the later jobs of its entity; redrive or discard it"


@pytest.mark.parametrize(("verb", "word"), [("cancel", "cancelled"), ("discard", "discarded")])
def test_discarded_names_the_person(verb: str, word: str) -> None:
    operation = LastOperation(AT, "ada@desk", verb, "withdrawn")
    text = explain(status="discarded", finished_at=AT, operation=operation)
    assert text == f"{word} at 2026-01-02 03:04:05Z by ada@desk: withdrawn"


def test_unrouted() -> None:
    assert explain(status="unrouted", destination=None) == (
        "no destination subscribed to topic order.paid when the job was inserted; "
        "`relay route` sends it to the current subscribers"
    )


def test_a_due_job_of_an_endpoint_waits_for_a_visit_of_a_replica_that_serves_endpoints() -> None:
    endpoint = EndpointCondition(
        "active", AT, "tenant", None, sealed=True, fault=None, failing_since=None, failing_why=None, probing=False,
        probe_at=None, first_run_at=AT, blocking_job=None, now=AT,
    )  # fmt: skip
    assert [
        explain_endpoint_job(PLAIN, endpoint, max_attempts=12, replicas=0, asleep=each) for each in (True, False)
    ] == [
        "due for 3 s; the database is sleeping, so the job waits for the next visit or wake request",
        "due for 3 s; no replica is connected",
    ]


def test_a_blocked_holder_waits_for_the_sweep() -> None:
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
def test_a_job_that_its_endpoint_may_not_get_is_explained_without_an_offer_to_redrive_it(reason, said) -> None:
    text = explain(destination="ep.1", status="discarded", finished_at=AT, discard_reason=reason)
    assert text == f"discarded at 2026-01-02 03:04:05Z{said}"


def test_an_expired_job_of_an_endpoint_names_the_setting_for_endpoints() -> None:
    text = explain(destination="ep.1", status="discarded", finished_at=AT, discard_reason="expired")
    assert "because it was older than endpoints.discard_after_s" in text
