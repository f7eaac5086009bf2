"""The delivery oracle detects lost, duplicate, reordered and overlapping jobs, without false positives."""

import asyncio

import pytest

from tests.support import oracle
from tests.support.oracle import Request
from tests.support.receiver import Arrival
from tests.support.responders import never_respond
from tests.support.waiting import eventually


def in_turn(*jobs, lane="a"):
    return [Request(job, lane, began_s=at, ended_s=at + 0.5) for at, job in enumerate(jobs)]


def test_sequential_jobs_with_a_duplicate_are_not_a_violation():
    requests = in_turn(1, 2, 2, 3)
    assert oracle.find_violations(requests, [1, 2, 3]) == []
    assert oracle.duplicates(requests) == [requests[2]]


def test_never_accepted_job_is_lost_and_a_retry_is_not_a_duplicate():
    requests = [Request(1, is_accepted=False), Request(1), Request(2, is_accepted=False)]
    assert oracle.lost(requests, [1, 2, 3]) == [2, 3]
    assert oracle.duplicates(requests) == []


def test_duplicate_that_arrives_after_a_later_job_is_an_ordering_violation():
    assert oracle.find_violations(in_turn(1, 2, 1)) == ["job 1 of a arrived after a later one"]


def test_order_is_determined_by_timestamps_and_not_list_position():
    assert oracle.inversions(reversed(in_turn(1, 2, 3))) == []


def test_other_lanes_and_unordered_jobs_may_overtake_and_overlap():
    assert (
        oracle.find_violations([Request(job, lane, 0, 9) for job, lane in [(4, "a"), (3, "b"), (2, None), (1, None)]])
        == []
    )


def test_redrive_may_arrive_out_of_order_but_must_not_overlap_another_job():
    requests = [Request(2, "a", 0, 2), Request(1, "a", 1, 3, is_redrive=True)]
    assert oracle.find_violations(requests) == ["job 1 of a began while job 2 was open"]


def test_hanging_request_overlaps_later_jobs_but_not_its_own_retry():
    hanging = Request(1, "a", -1, 9, is_accepted=False)
    assert [(a.job, b.job) for a, b in oracle.overlaps([hanging, *in_turn(1, 2, 3)])] == [(1, 2), (1, 3)]


def test_lanes_are_distinguished_by_database_and_path():
    def arrival(job, path, database):
        headers = {"Relay-Sequence": str(job), "Relay-Entity-Key": "order", "Relay-Database": database}
        return Arrival(path, headers, b"", started=-job, status=204)

    apart = [arrival(3, "/a", "shop"), arrival(2, "/b", "shop"), arrival(1, "/a", "bank")]
    assert oracle.inversions(oracle.from_arrivals(apart)) == []
    assert [each.job for each in oracle.inversions(oracle.from_arrivals([*apart, arrival(1, "/a", "shop")]))] == [1]


def test_job_is_lost_even_if_another_database_delivered_the_same_id():
    assert oracle.lost([Request(1, database="shop"), Request(1, is_accepted=False, database="bank")], [1]) == [1]


def test_same_id_from_two_databases_is_not_a_duplicate():
    assert oracle.duplicates([Request(1, database="shop"), Request(1, database="bank")]) == []


@pytest.mark.parametrize(("gives_up", "pairs"), [(False, [(1, 2)]), (True, [])])
async def test_unanswered_request_overlaps_the_next_unless_the_sender_disconnected(receiver, gives_up, pairs):
    async def send(job):
        _, writer = await asyncio.open_connection(receiver.host, receiver.port)
        writer.write(f"POST / HTTP/1.1\r\nHost: a\r\nRelay-Sequence: {job}\r\nRelay-Entity-Key: a\r\n\r\n".encode())
        await receiver.wait_arrived(job)
        return writer

    receiver.responder = never_respond
    first = await send(1)
    if gives_up:
        first.close()
        await eventually(receiver.arrivals[0].is_abandoned)
    second = await send(2)
    first.close()
    second.close()
    assert [(a.job, b.job) for a, b in oracle.overlaps(oracle.from_arrivals(receiver.arrivals))] == pairs
