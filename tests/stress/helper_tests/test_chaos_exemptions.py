"""Which reorderings, overlaps and duplicates the chaos oracle tolerates, and which it reports."""

from dataclasses import replace

import pytest

from tests.stress.chaos import oracle
from tests.stress.chaos.oracle import Freeze, RunResult
from tests.stress.chaos.responder import ReceivedRequest

FROZEN = [Freeze("one", 0.5, 2.0)]


def request(job: int, began_s: float, ended_s: float, **more: object) -> ReceivedRequest:
    usual = ReceivedRequest("shop", job, "order", "", b"", "one", redrive=False, attempt=1, began_s=began_s, status=204)
    return replace(usual, **{"ended_s": ended_s, "closed_s": ended_s, **more})


@pytest.mark.parametrize(("began_s", "inversions"), [(2.1, 0), (3.0, 1)])
def test_out_of_order_send_is_allowed_only_right_after_a_replica_unfreezes(began_s, inversions):
    result = RunResult(0)
    oracle._check_order([request(2, 1.0, 1.1, replica="two"), request(1, began_s, 4.0)], result, FROZEN)
    assert (result.inversions, result.late_sends) == (inversions, 1 - inversions)


@pytest.mark.parametrize(("repeats", "overlaps"), [([], 1), ([request(1, 1.0, 1.1)], 0)])
def test_overlap_with_an_abandoned_request_is_allowed_if_its_job_was_resent(repeats, overlaps):
    result = RunResult(0)
    oracle._check_order([request(1, 0.0, 3.0, closed_s=0.5), *repeats, request(2, 2.0, 2.1)], result, freezes=[])
    assert result.overlaps == overlaps


@pytest.mark.parametrize(("abandoned", "overlaps"), [({(1, 6)}, 0), ({(1, 5), (2, 1)}, 1)])
def test_overlap_with_a_timed_out_attempt_of_a_finished_job_is_allowed(abandoned, overlaps):
    result = RunResult(0)
    oracle._check_order([request(1, 0.0, 3.0, closed_s=0.0, attempt=6), request(2, 0.1, 0.2)], result, [], abandoned)
    assert result.overlaps == overlaps


@pytest.mark.parametrize(("closed_s", "freezes", "overlaps"), [(None, [], 1), (None, FROZEN, 0), (0.9, [], 0)])
def test_overlapping_requests_are_reported_only_if_a_live_replica_awaits_the_earlier_one(closed_s, freezes, overlaps):
    result = RunResult(0)
    oracle._check_lane_overlaps(
        [request(1, 0.0, 3.0, closed_s=closed_s), request(2, 1.0, 1.1, replica="two")], result, freezes
    )
    assert result.lane_overlaps == overlaps


@pytest.mark.parametrize(("given_up", "duplicates"), [(set(), 1), ({(1, 1)}, 0)])
def test_resend_with_retries_is_one_duplicate_unless_the_first_request_was_abandoned(given_up, duplicates):
    result = RunResult(0, repeatable=set())
    arrivals = [request(1, 0.0, 0.1), request(1, 1.0, 1.1, attempt=2, status=500), request(1, 2.0, 2.1, attempt=3)]
    oracle._check_duplicates(arrivals, given_up, result)
    assert (result.duplicates, len(result.faults)) == (duplicates, duplicates)
