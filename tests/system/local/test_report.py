from dataclasses import replace
from itertools import count

import pytest

from relay.demo.report import Counters, Event, JobRow, Latency, ReceivedRequest, Summary, percentile

_clock = count(1)


def arrival(
    sequence: int,
    key: str,
    *,
    at: tuple[float, float] | None = None,
    accepted: bool = True,
    verified: bool = True,
) -> ReceivedRequest:
    """Returns a request in the lane (audit, order-1). Without `at`, it starts after all earlier requests ended."""
    started_s, ended_s = at or (tick := float(next(_clock)), tick + 0.5)
    return ReceivedRequest("audit", "order-1", sequence, key, started_s, ended_s, accepted, verified)


def abandoned(sequence: int, key: str, *, at: tuple[float, float] | None = None) -> ReceivedRequest:
    """Returns a request whose connection the replica closed before the response was sent."""
    return replace(arrival(sequence, key, at=at, accepted=False), abandoned=True)


def summarize(
    *, events: str = "", arrivals: tuple[ReceivedRequest, ...] = (), rows: tuple[JobRow, ...] = ()
) -> Summary:
    """Returns the demo's summary. Each letter of `events` is the key of an event committed for `audit`."""
    tally = Counters()
    for key in events:
        tally.record_commit(Event(key, "stock.moved", 0.0))
    for one in arrivals:
        tally.record_request(one)
    return tally.summary(rows, killed_replicas=0, postgres="18")


def row(number: int, key: str, status: str) -> JobRow:
    return JobRow(number, "audit", "order-1", key, status)


def test_event_is_expected_at_every_subscriber() -> None:
    tally = Counters()
    tally.record_commit(Event("a", "order.paid", 0.0))
    tally.record_commit(Event("b", "order.created", 0.0))
    tally.record_commit(Event("c", "stock.moved", 0.0))
    assert tally.expected == {
        ("audit", "a"), ("billing", "a"), ("warehouse", "a"),
        ("audit", "b"), ("billing", "b"),
        ("audit", "c"),
    }  # fmt: skip


def test_summary_passes_if_all_jobs_are_accepted_in_order() -> None:
    summary = summarize(
        events="ab",
        arrivals=(arrival(1, "a"), arrival(2, "b")),
        rows=(row(1, "a", "done"), row(2, "b", "done")),
    )
    assert summary.passed
    assert (summary.committed, summary.delivered, summary.lost, summary.inversions) == (2, 2, 0, 0)


def test_summary_without_jobs_does_not_pass() -> None:
    assert not summarize().passed


@pytest.mark.parametrize("rows", [(), (row(1, "a", "done"),)], ids=["no row", "a row that says done"])
def test_committed_job_that_never_arrived_is_lost(rows: tuple[JobRow, ...]) -> None:
    summary = summarize(events="a", rows=rows)
    assert summary.lost == 1
    assert not summary.passed


@pytest.mark.parametrize("status", ["pending", "running", "blocked", "unrouted", "discarded"])
def test_undelivered_job_in_the_table_is_unfinished_not_lost(status: str) -> None:
    summary = summarize(events="a", rows=(row(1, "a", status),))
    assert (summary.lost, summary.unfinished) == (0, 1)
    assert not summary.passed


def test_waiting_job_counts_as_unfinished_unless_a_dead_letter_blocks_it() -> None:
    rows = (row(1, "a", "pending"), row(2, "b", "dead"), row(3, "c", "blocked"), row(4, "d", "pending"))
    summary = summarize(events="abcd", rows=rows)
    assert (summary.lost, summary.unfinished, summary.dead, summary.waiting_behind_dead) == (0, 1, 1, 2)


def test_summary_fails_if_a_job_other_than_the_poison_message_is_dead() -> None:
    assert not summarize(events="a", rows=(row(1, "a", "dead"),)).passed


def test_repeat_counts_as_a_retry_after_a_rejection_and_as_a_duplicate_after_success() -> None:
    summary = summarize(
        events="a",
        arrivals=(arrival(1, "a", accepted=False), arrival(1, "a"), arrival(1, "a"), arrival(1, "a")),
    )
    assert (summary.delivered, summary.retries, summary.duplicates, summary.inversions) == (1, 1, 2, 0)


def test_job_that_arrives_after_a_later_job_is_an_ordering_violation() -> None:
    assert summarize(arrivals=(arrival(2, "b"), arrival(1, "a"))).inversions == 1


def test_sending_a_job_before_its_predecessor_is_accepted_is_an_ordering_violation() -> None:
    assert summarize(arrivals=(arrival(1, "a", accepted=False), arrival(2, "b"))).inversions == 1


def test_next_job_after_a_rejected_duplicate_is_not_an_ordering_violation() -> None:
    arrivals = (arrival(1, "a"), arrival(1, "a", accepted=False), arrival(2, "b"))
    assert summarize(arrivals=arrivals).inversions == 0


@pytest.mark.parametrize("sequence", [1, 2], ids=["of one job", "of two jobs"])
def test_concurrent_requests_for_one_entity_are_an_ordering_violation(sequence: int) -> None:
    arrivals = (arrival(1, "a", at=(1.0, 3.0)), arrival(sequence, "a", at=(2.9, 4.0)))
    assert summarize(arrivals=arrivals).inversions == 1


def test_request_that_starts_and_ends_during_another_request_is_an_ordering_violation() -> None:
    arrivals = (arrival(1, "a", at=(2.0, 3.0)), arrival(1, "a", at=(1.0, 4.0)))
    assert summarize(arrivals=arrivals).inversions == 1


def test_retry_that_overlaps_an_abandoned_request_is_not_an_ordering_violation() -> None:
    assert summarize(arrivals=(abandoned(1, "a", at=(1.0, 4.0)), arrival(1, "a", at=(3.0, 5.0)))).inversions == 0


def test_abandoned_request_that_ends_after_the_next_job_is_not_an_ordering_violation() -> None:
    assert summarize(arrivals=(arrival(1, "a"), arrival(2, "b"), abandoned(1, "a"), arrival(3, "c"))).inversions == 0


def test_sending_a_job_whose_predecessor_was_abandoned_is_an_ordering_violation() -> None:
    assert summarize(arrivals=(abandoned(1, "a"), arrival(2, "b"))).inversions == 1


def test_job_sent_too_early_is_an_ordering_violation_even_if_its_request_is_abandoned() -> None:
    assert summarize(arrivals=(arrival(1, "a", accepted=False), abandoned(2, "b"))).inversions == 1


def test_job_sent_too_early_is_an_ordering_violation_even_if_its_retry_ends_first() -> None:
    arrivals = (arrival(1, "a", at=(1.0, 3.0)), arrival(2, "b", at=(5.0, 6.0)), abandoned(2, "b", at=(2.0, 7.0)))
    assert summarize(arrivals=arrivals).inversions == 1


def test_ordering_is_checked_separately_for_each_lane() -> None:
    arrivals = (
        ReceivedRequest("audit", "order-1", 9, "a", 1.0, 3.0, accepted=False, verified=True),
        ReceivedRequest("audit", "order-2", 5, "b", 1.5, 3.1, accepted=True, verified=True),
        ReceivedRequest("billing", "order-1", 4, "a", 1.6, 3.2, accepted=True, verified=True),
    )
    assert summarize(arrivals=arrivals).inversions == 0


def test_delivery_of_an_uncommitted_event_counts_as_a_phantom_and_fails_the_summary() -> None:
    summary = summarize(events="a", arrivals=(arrival(1, "a"), arrival(2, "rolled back")))
    assert summary.phantoms == 1
    assert not summary.passed


def test_invalid_signature_fails_the_summary() -> None:
    summary = summarize(events="a", arrivals=(arrival(1, "a", verified=False),))
    assert summary.unverified == 1
    assert not summary.passed


def test_latency_is_measured_from_commit_to_the_first_request() -> None:
    tally = Counters()
    tally.record_commit(Event("a", "stock.moved", 10.0))
    tally.record_request(arrival(1, "a", at=(10.004, 10.1), accepted=False))
    tally.record_request(arrival(1, "a", at=(12.0, 12.1)))
    assert tally.latency_ms() == Latency(p50=4.0, p99=4.0)


def test_percentile_uses_the_nearest_rank() -> None:
    values = [float(n) for n in range(1, 101)]
    assert (percentile(values, 0.5), percentile(values, 0.99), percentile([], 0.5)) == (51.0, 100.0, None)
