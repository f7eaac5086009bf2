"""The oracle finds each breach of its rules, and nothing in a clean record."""

import asyncio

import pytest

from tests.support import oracle
from tests.support.oracle import Request
from tests.support.receiver import Arrival
from tests.support.responders import never_respond
from tests.support.waiting import eventually


def in_turn(*jobs, lane="a"):
    return [Request(job, lane, began_s=at, ended_s=at + 0.5) for at, job in enumerate(jobs)]


def test_jobs_in_turn_with_a_duplicate_have_no_fault():
    requests = in_turn(1, 2, 2, 3)
    assert oracle.find_violations(requests, [1, 2, 3]) == []
    assert oracle.duplicates(requests) == [requests[2]]


def test_a_job_that_was_only_refused_is_lost_and_its_retry_is_no_duplicate():
    requests = [Request(1, is_accepted=False), Request(1), Request(2, is_accepted=False)]
    assert oracle.lost(requests, [1, 2, 3]) == [2, 3]
    assert oracle.duplicates(requests) == []


def test_a_duplicate_after_a_later_job_is_an_inversion():
    assert oracle.find_violations(in_turn(1, 2, 1)) == ["job 1 of a arrived after a later one"]


def test_the_time_decides_the_order_and_not_the_place_in_the_record():
    assert oracle.inversions(reversed(in_turn(1, 2, 3))) == []


def test_other_lanes_and_unordered_jobs_may_overtake_and_overlap():
    assert (
        oracle.find_violations([Request(job, lane, 0, 9) for job, lane in [(4, "a"), (3, "b"), (2, None), (1, None)]])
        == []
    )


def test_a_redrive_may_come_late_but_not_beside_another_job():
    requests = [Request(2, "a", 0, 2), Request(1, "a", 1, 3, is_redrive=True)]
    assert oracle.find_violations(requests) == ["job 1 of a began while job 2 was open"]


def test_a_request_that_stays_open_overlaps_with_each_later_job_but_not_with_its_retry():
    hanging = Request(1, "a", -1, 9, is_accepted=False)
    assert [(a.job, b.job) for a, b in oracle.overlaps([hanging, *in_turn(1, 2, 3)])] == [(1, 2), (1, 3)]


def test_a_lane_is_an_entity_of_one_database_at_one_path():
    def arrival(job, path, database):
        headers = {"Relay-Sequence": str(job), "Relay-Entity-Key": "order", "Relay-Database": database}
        return Arrival(path, headers, b"", started=-job, status=204)

    apart = [arrival(3, "/a", "shop"), arrival(2, "/b", "shop"), arrival(1, "/a", "bank")]
    assert oracle.inversions(oracle.from_arrivals(apart)) == []
    assert [each.job for each in oracle.inversions(oracle.from_arrivals([*apart, arrival(1, "/a", "shop")]))] == [1]


def test_a_job_is_lost_although_another_database_has_delivered_its_id():
    assert oracle.lost([Request(1, database="shop"), Request(1, is_accepted=False, database="bank")], [1]) == [1]


def test_the_same_id_from_two_databases_is_no_duplicate():
    assert oracle.duplicates([Request(1, database="shop"), Request(1, database="bank")]) == []


@pytest.mark.parametrize(("gives_up", "pairs"), [(False, [(1, 2)]), (True, [])])
async def test_a_request_without_an_answer_overlaps_until_its_sender_gives_up(receiver, gives_up, pairs):
    async def send(job):
        _, writer = await asyncio.open_connection(receiver.host, receiver.port)
        writer.write(f"POST / HTTP/1.1\r\nHost: a\r\nRelay-Sequence: {job}\r\nRelay-Entity-Key: a\r\n\r\n".encode())
        await receiver.wait_arrived(job)
        return writer

    receiver.answer = never_respond
    first = await send(1)
    if gives_up:
        first.close()
        await eventually(receiver.arrivals[0].is_abandoned)
    second = await send(2)
    first.close()
    second.close()
    assert [(a.job, b.job) for a, b in oracle.overlaps(oracle.from_arrivals(receiver.arrivals))] == pairs
