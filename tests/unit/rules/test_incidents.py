"""When a series of observations opens and closes an incident."""

import pytest

from relay.model.finding import make_finding
from relay.rules.diagnosis.incidents import BacklogSample, Problem, Waiting, decide, next_check_s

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


def test_long_incident_threshold_does_not_delay_the_recovered_event():
    assert events([FAILING] * 61 + [None] * 6, after_s=3_600) == {60: "delayed", 66: "recovered"}


def test_setting_the_clock_back_restarts_the_wait_before_an_incident_opens():
    incident, _ = decide(None, FAILING, now_s=2 * EPOCH_S, after_s=60)
    incident, _ = decide(incident, FAILING, now_s=EPOCH_S, after_s=60)
    assert next_check_s([incident], EPOCH_S) == EPOCH_S + 60
