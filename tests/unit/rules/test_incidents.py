"""When a series of observations opens and closes an incident."""

import pytest

from relay.model.finding import make_finding
from relay.rules.diagnosis.incidents import BacklogSample, Problem, ProblemSize, Waiting, decide, next_check_s

EPOCH_S = 1e9
FAILING = Problem(make_finding("jobs_failing", "shop", "cause", "remedy"))
OVERDUE = Problem(make_finding("jobs_overdue", "shop", "cause", "remedy"))
SYMBOLS = {"F": FAILING, "O": OVERDUE, "w": Waiting(), ".": None}


def events(observations, after_s=300.0):
    """Applies one observation per minute, and returns the events by minute."""
    incident, found = None, {}
    for minute, each in enumerate(observations):
        incident, event = decide(incident, each, now_s=EPOCH_S + 60 * minute, after_s=after_s)
        if event:
            found[minute] = event
    return found


CASES = {
    "healthy": ("........", {}),
    "brief problem": ("FFFFF.......", {}),
    "lasting problem": ("FFFFFFFFFFFFFFF", {5: "delayed"}),
    "recovery": ("FFFFFF.........", {5: "delayed", 11: "recovered"}),
    "second incident": ("FFFFFF......FFFFFF", {5: "delayed", 11: "recovered", 17: "delayed"}),
    "changing code": ("FFOOFFOOOOOOOO", {5: "delayed"}),
    "flapping while pending": ("FFFF.FFFF.FFFF.", {}),
    "flapping while open": ("FFFFFF....FFFFFF....F.F.", {5: "delayed"}),
    "only a pause": ("wwwwwwww......", {}),
    "escalation while open": ("FFFFFFwwwwwwww......", {5: "delayed", 19: "recovered"}),
    "escalation in the quiet period": ("FFFFFF....w.....", {5: "delayed"}),
    "escalation while pending": ("FFwwwwwwwwOO.", {}),
    "alternating with destination_failing": ("FFFwwwF", {6: "delayed"}),
}


@pytest.mark.parametrize(("minutes", "expected"), CASES.values(), ids=CASES)
def test_delayed_and_recovered_events_are_emitted_only_for_lasting_problems_and_recoveries(minutes, expected):
    assert events([SYMBOLS[each] for each in minutes]) == expected


BACKLOGS = {
    "draining": ([90, 80, 70, 60, 50, 40, 30, 20], {}),
    "draining unevenly": ([90, 80, 85, 70, 75, 75, 60, 65, 50], {}),
    "import, then draining": ([10, 50, 90, 85, 80, 75, 70, 65], {}),
    "growing": ([10, 20, 30, 40, 50, 60], {5: "delayed"}),
    "constant": ([10] * 6, {5: "delayed"}),
    "growing in batches": ([10, 30, 25, 45, 40, 35, 55], {6: "delayed"}),
    "draining, then stuck": ([90, 80, *[70] * 6], {7: "delayed"}),
    "open, then draining": ([*[90] * 6, 80, 70, 60, 50, 40, 30, 20], {5: "delayed"}),
}


@pytest.mark.parametrize(("sizes", "expected"), BACKLOGS.values(), ids=BACKLOGS)
def test_overdue_backlog_opens_an_incident_unless_it_is_shrinking(sizes, expected):
    backlogs = [BacklogSample(jobs, minute, is_shrinking=False) for minute, jobs in enumerate(sizes)]
    assert events([Problem(OVERDUE.finding, each) for each in backlogs]) == expected


def test_backlog_that_was_counted_only_once_opens_no_incident():
    assert events([Problem(OVERDUE.finding, BacklogSample(10**6, 1.0, is_shrinking=False))] * 10) == {}


def test_backlog_that_has_begun_to_shrink_since_the_last_check_opens_no_incident():
    assert events([Problem(OVERDUE.finding, BacklogSample(10 + n, n, is_shrinking=n == 5)) for n in range(6)]) == {}


GROWTH = {
    "ninefold": ([1] * 6 + [9] * 9, [5]),
    "tenfold": ([1] * 6 + [10] * 15, [5, 11]),
    "tenfold twice": ([1] * 6 + [10] * 6 + [99] * 6 + [100] * 6, [5, 11, 23]),
    "brief spikes": ([1] * 6 + [500] * 5 + [1] + [500] * 5 + [1], [5]),
    "large from the start": ([500] * 15, [5]),
    "one job remains before the next backlog": ([500] * 6 + [1] + [400] * 6, [5, 12]),
    "growth before the incident opens": ([1] + [50] * 14, [5]),
}


def sized(jobs, **options):
    return Problem(FAILING.finding, size=ProblemSize(jobs, **{"waiting": jobs, **options}))


@pytest.mark.parametrize(("sizes", "minutes"), GROWTH.values(), ids=GROWTH)
def test_open_incident_is_reported_again_after_a_lasting_tenfold_growth(sizes, minutes):
    assert events(map(sized, sizes)) == dict.fromkeys(minutes, "delayed")


def test_shrinking_import_does_not_count_as_growth_of_an_open_incident():
    backlogs = [BacklogSample(900 - 10 * minute, minute, is_shrinking=False) for minute in range(20)]
    assert events([sized(1)] * 6 + [sized(each.jobs, backlog=each) for each in backlogs]) == {5: "delayed"}


def test_shrinking_import_does_not_hide_a_tenfold_growth_of_failing_jobs():
    backlogs = [BacklogSample(900 - 10 * minute, minute, is_shrinking=True) for minute in range(8)]
    observations = [sized(1)] * 6 + [sized(each.jobs, failing=10, backlog=each) for each in backlogs]
    assert events(observations) == {5: "delayed", 11: "delayed"}


@pytest.mark.parametrize("waiting", [None, 500], ids=["capped", "retries in flight"])
def test_incomplete_count_does_not_lower_the_baseline_for_growth(waiting):
    assert events([sized(500)] * 6 + [sized(20, waiting=waiting)] + [sized(500)] * 9) == {5: "delayed"}


def test_first_complete_count_after_a_capped_count_is_not_growth():
    assert events([sized(20, waiting=None)] * 6 + [sized(500)] * 9) == {5: "delayed"}


def test_incident_that_was_opened_without_a_count_measures_growth_from_its_first_count():
    assert events([FAILING] * 6 + [sized(50)] * 7 + [sized(500)] * 6) == {5: "delayed", 18: "delayed"}


def test_incident_that_was_reported_twice_recovers_once():
    assert events([sized(1)] * 6 + [sized(10)] * 6 + [None] * 9) == {5: "delayed", 11: "delayed", 17: "recovered"}


def test_sleeping_database_is_checked_when_a_growth_is_due_to_be_reported():
    incident = None
    for now_s, jobs in ((0, 1), (60, 1), (70, 10)):
        incident, _ = decide(incident, sized(jobs), now_s=EPOCH_S + now_s, after_s=60)
    assert next_check_s([incident], EPOCH_S + 70) == EPOCH_S + 130


def test_long_incident_threshold_does_not_delay_the_recovered_event():
    assert events([FAILING] * 61 + [None] * 6, after_s=3_600) == {60: "delayed", 66: "recovered"}


def test_setting_the_clock_back_restarts_the_wait_before_an_incident_opens():
    incident, _ = decide(None, FAILING, now_s=2 * EPOCH_S, after_s=60)
    incident, _ = decide(incident, FAILING, now_s=EPOCH_S, after_s=60)
    assert next_check_s([incident], EPOCH_S) == EPOCH_S + 60
