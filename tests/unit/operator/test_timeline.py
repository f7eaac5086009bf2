"""Reconstruction of a job's timeline (its requests and waits) from stored rows, especially in ambiguous cases."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from relay.model.timeline import DeliveryHistory
from relay.operator.timeline import summary, wording
from relay.operator.timeline.record import JobOperation, JobRecord, JobTimeline, Pause, StoredRequest
from relay.operator.timeline.requests import count_pruned_requests, number_requests
from relay.operator.timeline.waits import compute_waits, lane_spans
from relay.web.admin.timeline_layout import Axis


def at(seconds):
    return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)


def failed(*attempts, error="500"):
    """Returns one failed request per attempt number, 10 s apart, starting at time 0."""
    return [StoredRequest(n + 1, each, 500, error, at(10 * n), at(10 * n + 1)) for n, each in enumerate(attempts)]


DONE = JobRecord(
    id=2, position=2, destination="billing", tenant=None, topic="order.paid", entity_key="order-42", status="done",
    holds_lane=False,
    attempts=1, claims=1, created_at=at(0), scheduled_at=None, run_at=at(100), finished_at=at(101), discard_reason=None,
    superseded_by=None, revived=False, planned_at=None, answer=204, skips_dead=False, now=at(1_000),
)  # fmt: skip
PENDING = replace(DONE, status="pending", holds_lane=True, finished_at=None, answer=None, run_at=at(2_000))


def reasons(job, earlier=None, pauses=()):
    spans = lane_spans(earlier, number_requests(earlier)) if earlier else []
    return [(each.reason, each.duration_s) for each in compute_waits(job, number_requests(job), spans, pauses)]


@pytest.mark.parametrize(
    ("job", "used"),
    [
        (replace(DONE, attempts=3, claims=5, stored=failed(1, 2, 3, 3)), [True, True, False, False, True]),
        (replace(PENDING, attempts=2, claims=4, stored=failed(1, 2, 3, 3)), [True, True, False, False]),
        (replace(PENDING, attempts=3, claims=4, stored=failed(1, 2, 3, 3)), [True, True, False, True]),
        (replace(PENDING, status="running", attempts=2, claims=3, stored=failed(1, 2)), [True, False, True]),
        (
            replace(DONE, claims=2, stored=failed(1), operations=[JobOperation(at(50), "ada", "redrive", {})]),
            [True, True],
        ),
        (
            replace(
                DONE,
                claims=3,
                stored=failed(1, 2),
                operations=[JobOperation(at(50), "ada", "retry", {"attempts_reset": 1})],
            ),
            [True, False, True],
        ),
    ],
)
def test_timeline_identifies_which_requests_counted_as_attempts(job, used):
    assert [each.used_attempt for each in number_requests(job)] == used


def test_claim_released_without_a_request_is_not_counted_as_a_pruned_request():
    job = replace(DONE, claims=4)
    assert count_pruned_requests(job, number_requests(job)) == 0


@pytest.mark.parametrize(("stored", "attempts", "claims", "missing"), [([], 3, 3, 2), (failed(*[1] * 50), 1, 60, 9)])
def test_pruned_requests_are_counted(stored, attempts, claims, missing):
    job = replace(DONE, attempts=attempts, claims=claims, stored=stored)
    assert count_pruned_requests(job, number_requests(job)) == missing


def test_identical_failures_are_grouped_with_the_attempts_they_used():
    job = replace(DONE, attempts=3, claims=5, stored=failed(1, 2, 3, 3))
    assert [
        (wording.request_range(group), [wording.describe_attempt(request) for request in group])
        for group in wording.group_failures(number_requests(job))
    ] == [
        ("requests 1 to 4", ["attempt 1", "attempt 2", *["not counted as an attempt"] * 2]),
        ("request 5", ["attempt 3"]),
    ]


def test_wait_is_split_into_consecutive_periods_by_reason():
    job, earlier = (
        replace(DONE, scheduled_at=at(10)),
        replace(DONE, id=1, created_at=at(-1), run_at=at(69), finished_at=at(70)),
    )
    assert reasons(job, earlier, [Pause(at(5), at(30), "why")]) == [
        ("scheduled", 10), ("paused", 20), ("earlier_job", 40), ("unknown", 30),
    ]  # fmt: skip


def test_wait_is_not_blamed_on_a_pause_or_earlier_job_that_outlasted_the_jobs_request():
    late_commit = replace(DONE, id=1, run_at=at(200), finished_at=at(201))
    assert reasons(DONE, late_commit, [Pause(at(0), None, "why")]) == [("unknown", 100)]


@pytest.mark.parametrize(
    ("skips", "expected"),
    [(False, [("earlier_job", 90), ("unknown", 10)]), (True, [("earlier_job", 11), ("unknown", 89)])],
)
def test_discarded_dead_letter_blocked_its_lane_unless_on_dead_is_skip(skips, expected):
    discard = JobOperation(at(90), "ada", "discard", {"was": "dead"})
    earlier = replace(DONE, id=1, status="discarded", claims=2, stored=failed(1, 2), finished_at=at(90))
    assert reasons(DONE, replace(earlier, operations=[discard], skips_dead=skips)) == expected


@pytest.mark.parametrize(("error_class", "held_s"), [("body", 1), ("status", 90)])
def test_discarded_relay_event_did_not_block_later_jobs_if_its_request_could_not_be_built(error_class, held_s):
    discard = JobOperation(at(90), "ada", "discard", {"was": "dead"})
    stored = [each._replace(error_class=error_class) for each in failed(1)]
    event = replace(DONE, id=1, topic="relay.job.delayed", status="discarded", stored=stored, finished_at=at(90))
    assert reasons(DONE, replace(event, operations=[discard]))[0] == ("earlier_job", held_s)


def test_replayed_job_did_not_block_its_lane_between_its_delivery_and_the_replay():
    first = StoredRequest(None, 1, 204, None, at(0), at(0.1))
    earlier = replace(DONE, id=1, stored=[first], scheduled_at=at(80), run_at=at(80), finished_at=at(81), revived=True)
    assert reasons(DONE, earlier) == [("unknown", pytest.approx(79.9)), ("earlier_job", 1), ("unknown", 19)]


def test_wait_after_a_retry_becomes_due_is_not_attributed_to_failures():
    job = replace(PENDING, stored=failed(1), run_at=at(6))
    assert reasons(job) == [("failures", 6), ("unknown", 994)]


def test_manual_retry_does_not_split_a_period_of_failures():
    job = replace(
        DONE, attempts=3, stored=failed(1, 2), claims=3, operations=[JobOperation(at(9.9), "ada", "retry", {})]
    )
    assert reasons(job) == [("failures", 100)]


def test_time_axis_keeps_a_20_ms_interval_visible_next_to_a_two_day_interval():
    places = Axis([at(0), at(0.02), at(172_800)], now=at(172_800)).positions
    assert 3 < places[at(0.02)] - places[at(0)] < places[at(172_800)] - places[at(0.02)]


def totals(job, pauses=()):
    requests = number_requests(job)
    return summary.format_totals(
        [JobTimeline(job, DeliveryHistory(requests, compute_waits(job, requests, [], pauses)))]
    )


def redriven(**detail):
    return replace(DONE, revived=True, operations=[JobOperation(at(100), "ada", "redrive", detail)])


def test_wait_of_a_job_that_expired_during_a_pause_is_split_at_the_discard_time():
    job, pauses = redriven(was="discarded", discarded_at=at(60).isoformat()), [Pause(at(0), at(80), None)]
    assert reasons(job, pauses=pauses) == [("paused", 60), ("redrive", 40)]
    assert totals(job, pauses) == "1 job: 1 delivered late"


@pytest.mark.parametrize("was", ["discarded", "dead"])
def test_wait_reason_is_unknown_if_a_redriven_job_has_no_recorded_end_time(was):
    assert reasons(redriven(was=was), pauses=[Pause(at(0), at(80), None)]) == [("unknown", 100)]
    assert reasons(replace(DONE, id=3, created_at=at(1)), redriven(was=was)) == [("unknown", 99)]
    assert totals(redriven(was=was)) == "1 job: 1 delivered late"


def test_wait_for_the_scheduled_time_does_not_continue_after_a_redrive():
    job = replace(redriven(was="discarded", discarded_at=at(60).isoformat()), scheduled_at=at(900))
    assert reasons(replace(job, run_at=at(110), finished_at=at(111))) == [
        ("scheduled", 60),
        ("redrive", 40),
        ("unknown", 10),
    ]


def test_earlier_job_of_the_same_transaction_blocks_only_from_its_first_request():
    earlier = replace(DONE, id=1, run_at=at(90), finished_at=at(100))
    assert reasons(DONE, earlier) == [("unknown", 90), ("earlier_job", 10)]


def test_scheduled_job_delays_the_later_jobs_of_the_same_transaction():
    earlier = replace(DONE, id=1, scheduled_at=at(90), run_at=at(90.1), finished_at=at(100))
    assert reasons(DONE, earlier) == [("earlier_job", 100)]


@pytest.mark.parametrize(
    ("first_s", "failures", "expected"),
    [(0, [], "delivered on time"), (20, failed(1), "delivered late"), (20, [], "delivered and replayed")],
    ids=["punctual", "failed first", "may have been scheduled"],
)
def test_replayed_job_is_classified_as_late_or_on_time_by_its_first_delivery(first_s, failures, expected):
    first = StoredRequest(None, 1, 204, None, at(first_s), at(first_s + 0.1))
    assert totals(replace(DONE, stored=[*failures, first], scheduled_at=at(80), revived=True)) == f"1 job: 1 {expected}"


def test_redriving_a_delivered_job_does_not_make_it_late():
    first = StoredRequest(None, 1, 204, None, at(0), at(0.1))
    job = replace(redriven(was="done"), stored=[first], run_at=at(200), finished_at=at(201))
    assert totals(job) == "1 job: 1 delivered on time"


@pytest.mark.parametrize(
    ("delivered_s", "text"),
    [
        (101, "waiting for job 3 (order.paid), previously for 1 other"),
        (900, "waited for job 2 (order.paid), now waiting for job 3 (order.paid)"),
    ],
)
def test_blocked_job_is_not_described_as_waiting_for_a_delivered_job(delivered_s, text):
    earlier = [replace(DONE, finished_at=at(delivered_s)), replace(PENDING, id=3)]
    spans = [span for job in earlier for span in lane_spans(job, number_requests(job))]
    blocked = replace(PENDING, id=4, status="blocked", created_at=at(1))
    assert [wait.text for wait in compute_waits(blocked, [], spans, [])] == [text]
