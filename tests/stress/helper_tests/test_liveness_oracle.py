"""The liveness oracle detects late jobs, ineffective commands and missing findings, without false positives."""

import math

import pytest

from tests.stress.chaos.liveness import Exemption, ExpectedJob, Journal, Pause, StatusSnapshot, check, check_reloads
from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.responder import ReceivedRequest

BOUND_S, END_S = 10.0, 200.0
JOB = ExpectedJob("north", "steady", 1, 0.0, BOUND_S)


def arrival(job, at_s, status=204, **more):
    request = {"redrive": False, "attempt": 1, "began_s": at_s, "status": status, "database": job.database, **more}
    return ReceivedRequest(job.destination, job.job, None, "", b"", "a", **request)


def check_liveness(journal, *arrivals):
    result = RunResult(0)
    check(journal, arrivals, END_S, result)
    return result


@pytest.mark.parametrize(("at_s", "late"), [(9.9, 0), (10.1, 1)])
def test_job_is_late_if_it_arrives_after_its_time_bound(at_s, late):
    result = check_liveness(Journal([JOB]), arrival(JOB, at_s))
    assert (result.late, len(result.delays), result.faults) == (late, late, [])


@pytest.mark.parametrize(
    ("excuse", "late"),
    [
        (Exemption(2, 8), 0),
        (Exemption(2, 8, "north", "steady", frozenset({1})), 0),
        (Exemption(2, 6), 1),
        (Exemption(2, 8, database="south"), 1),
        (Exemption(2, 8, destination="down"), 1),
        (Exemption(2, 8, jobs=frozenset({2})), 1),
        (Exemption(16, 30), 1),
    ],
)
def test_lateness_exemption_covers_only_its_own_jobs_and_period(excuse, late):
    assert check_liveness(Journal([JOB], [excuse]), arrival(JOB, 15)).late == late


def test_overlapping_stall_and_exemption_are_subtracted_once():
    assert Journal(stalls=[(1, 4), (6, 7)]).running_s(0, 10, [Exemption(3, 5)]) == 5


@pytest.mark.parametrize("wrong", [{"status": 500}, {"job": JOB._replace(database="south")}])
def test_failed_request_or_request_from_another_database_is_not_a_delivery(wrong):
    result = check_liveness(Journal([JOB]), arrival(**{"job": JOB, "at_s": 1} | wrong))
    assert (result.ineffective, result.faults) == (1, ["job 1 of steady in north never arrived"])


def test_job_of_a_removed_database_need_not_arrive():
    result = check_liveness(Journal([JOB], [Exemption(1, database="north")]))
    assert (result.late, result.faults) == (0, [])


def test_delivery_before_a_replay_does_not_count_as_the_replay():
    replayed = JOB._replace(since_s=6, command="replay", after_s=5)
    result = check_liveness(Journal([replayed]), arrival(JOB, 1))
    assert result.faults == ["job 1 of steady in north never arrived after `relay replay`"]


def test_redriven_job_of_a_failing_destination_only_needs_an_attempt():
    redriven = JOB._replace(bound_s=math.inf, command="dead redrive")
    result = check_liveness(Journal([redriven]), arrival(JOB, 150, status=500))
    assert (result.late, result.faults) == (0, [])


def healthy(destination):
    return JOB._replace(destination=destination, since_s=1.0, is_spared=True)


@pytest.mark.parametrize(
    ("incident", "is_spared", "late"), [("bad_topic", True, 1), ("bad_topic", False, 0), ("silent", True, 0)]
)
def test_healthy_job_may_not_be_late_just_because_its_destination_fails_other_jobs(incident, is_spared, late):
    job = healthy("bad_topic")._replace(is_spared=is_spared)
    assert check_liveness(Journal([job], [Exemption(0, 100, incident=incident)]), arrival(job, 101)).late == late


@pytest.mark.parametrize(
    ("inserted_s", "tried_s", "waited_s", "late"),
    [(0, 2, 24.9, 0), (0, 2, 25.1, 1), (0, 0.5, 14.9, 0), (0, 0.5, 15.1, 1), (1.5, 2, 15.1, 1)],
)
def test_only_unattempted_jobs_ahead_of_a_healthy_job_extend_its_time_bound(inserted_s, tried_s, waited_s, late):
    job = healthy("bad_topic")
    bad = [ExpectedJob("south", "bad_topic", id_, inserted_s, BOUND_S) for id_ in range(50)]
    journal = Journal([*bad, job], [Exemption(0, destination="bad_topic", incident="bad_topic")])
    refused = (arrival(each, tried_s, status=500) for each in bad)
    assert check_liveness(journal, *refused, arrival(job, job.since_s + waited_s)).late == late


@pytest.mark.parametrize(
    ("status", "at_s", "waited_s", "late"),
    [(204, 2, 19.9, 0), (204, 2, 20.1, 1), (429, 2, 10.1, 1), (204, 0.5, 10.1, 1), (204, 12, 10.1, 1)],
)
def test_time_bound_at_a_low_capacity_receiver_grows_only_with_jobs_accepted_meanwhile(status, at_s, waited_s, late):
    """At 70% of the receiver's capacity, 140 jobs take 10 s."""
    job = healthy("small_receiver")
    others = (arrival(job._replace(job=id_), at_s, status) for id_ in range(2, 142))
    assert check_liveness(Journal([job]), *others, arrival(job, job.since_s + waited_s)).late == late


@pytest.mark.parametrize(("job", "at_s", "ineffective"), [(8, 3, 1), (7, 3, 0), (8, 6, 0)])
def test_job_inserted_after_a_pause_must_not_arrive_before_the_resume(job, at_s, ineffective):
    journal = Journal(pauses=[Pause("north", "steady", last_job=7, ended_s=5)])
    assert check_liveness(journal, arrival(JOB._replace(job=job), at_s)).ineffective == ineffective


@pytest.mark.parametrize(
    ("at_s", "freezes", "late"), [(8, [], 1), (6, [], 0), (8, [("a", 2, 5)], 0), (8, [("b", 2, 5)], 1)]
)
def test_request_to_a_replaced_url_is_a_violation_once_the_reload_time_bound_has_passed(at_s, freezes, late):
    result = RunResult(0)
    check_reloads(Journal(reloads={1: 1.0}), [arrival(JOB, at_s, revision=0)], 6.0, freezes, result)
    assert result.late == late


def inspected(findings, *, jobs=3, at_s=30, tried=True):
    """Returns the oracle's result for jobs that wait out a receiver outage while the status shows `findings`."""
    waiting = [ExpectedJob("north", "down", id_, 0.0, BOUND_S) for id_ in range(jobs)]
    incident = Exemption(0, 100, destination="down", incident="down")
    by_database = {} if findings is None else {"north": findings}
    journal = Journal(waiting, [incident], inspections=[StatusSnapshot(at_s, at_s + 1, by_database)])
    failures = [arrival(waiting[0], 1, status=503)] if tried else []
    return check_liveness(journal, *failures, *(arrival(each, 101) for each in waiting))


@pytest.mark.parametrize(
    ("findings", "unexplained"),
    [
        ({("destination_failing", "down")}, 0),
        ({("no_replica", "replicas")}, 3),
        (None, 3),
        (set(), 3),
        ({("destination_failing", "another")}, 3),
        ({("destination_paused", "down")}, 3),
    ],
)
def test_overdue_job_requires_a_finding_that_explains_the_delay(findings, unexplained):
    result = inspected(findings)
    assert (result.unexplained, result.explained, bool(result.faults)) == (
        unexplained,
        3 - unexplained,
        unexplained > 0,
    )


@pytest.mark.parametrize(("jobs", "at_s", "unexplained"), [(3, 9, 0), (2, 59, 0), (2, 61, 2)])
def test_job_with_a_short_wait_or_few_retries_need_not_be_reported_as_a_problem(jobs, at_s, unexplained):
    assert inspected(set(), jobs=jobs, at_s=at_s).unexplained == unexplained


def test_overdue_job_that_was_never_attempted_requires_a_finding():
    assert inspected(set(), jobs=1, tried=False).unexplained == 1
