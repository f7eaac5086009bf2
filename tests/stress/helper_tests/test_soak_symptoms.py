"""The soak test's phase table, and its checks of symptoms (findings and alerts)."""

from dataclasses import replace

import pytest
import yaml

from relay.model.finding import LEVELS
from tests.stress.soak import phases
from tests.stress.soak.phases import PHASES, Phase, PhaseRun, plan_phases
from tests.stress.soak.symptoms import Observation, check, is_alert, required_symptoms
from tests.support.program import ROOT
from tests.support.scenario import Length

FINDING, ALERT = "destination_failing billing", "RelayBreakerOpen billing"
PERIODS = [
    PhaseRun(Phase("night", 0, 0, ""), 0, 100),
    PhaseRun(Phase("outage", 0, 0, "", must={FINDING: 30, ALERT: 60}, may=["jobs_overdue billing"]), 100, 200),
    PhaseRun(Phase("evening", 0, 0, ""), 200, 400),
]
RIGHT = {FINDING: range(110, 205), ALERT: range(150, 250)}


def faults(shown, periods=PERIODS, *, alerts=True):
    observations = [
        Observation(at_s, frozenset(sign for sign in shown if at_s in shown[sign])) for at_s in range(0, 400, 5)
    ]
    return check(periods, observations, alerts=alerts)


def test_symptoms_at_the_expected_times_are_not_violations():
    assert faults(RIGHT) == []
    assert faults({**RIGHT, "jobs_overdue billing": range(150, 170)}) == []


@pytest.mark.parametrize(
    "times", [(), range(140, 200), range(110, 190), {*range(110, 200)} - {150}], ids=["never", "late", "gone", "gap"]
)
def test_required_symptom_must_persist_from_its_deadline_to_the_end_of_the_phase(times):
    [fault] = faults({**RIGHT, FINDING: times})
    assert fault.startswith(f"outage: {FINDING} must show from second 30 on")


@pytest.mark.parametrize(
    ("sign", "times", "phase"),
    [
        (FINDING, range(95, 200), "night"),
        (FINDING, range(110, 220), "evening"),
        (ALERT, range(150, 270), "evening"),
        ("destination_failing search", [150], "outage"),
    ],
)
def test_symptom_at_the_wrong_time_or_for_the_wrong_subject_is_a_violation(sign, times, phase):
    [fault] = faults({**RIGHT, sign: times})
    assert fault.startswith(f"{phase}: {sign} has no place here")


def test_symptom_may_outlast_its_phase_by_the_configured_linger_time():
    night, outage, evening = PERIODS
    periods = [night, replace(outage, phase=replace(outage.phase, lingers={FINDING: 50})), evening]
    assert faults({**RIGHT, FINDING: range(110, 250)}, periods) == []
    assert len(faults({**RIGHT, FINDING: range(110, 255)}, periods)) == 1


def test_required_symptoms_count_as_missing_without_observations():
    assert len(check(PERIODS, [], alerts=True)) == 2


def test_alerts_are_required_only_when_prometheus_runs():
    assert faults({FINDING: RIGHT[FINDING]}, alerts=False) == []
    assert len(faults({FINDING: RIGHT[FINDING]})) == 1


@pytest.mark.parametrize(("name", "alerts"), [("short", False), ("full", True)])
def test_phases_are_long_enough_for_their_required_symptoms(name, alerts):
    for phase in plan_phases(Length(name)):
        wanted = {sign for sign in phase.must if alerts or not is_alert(sign)}
        assert set(required_symptoms(PhaseRun(phase, 0, phase.seconds), alerts=alerts)) == wanted


def test_phase_table_refers_only_to_existing_findings_and_alerts():
    [group] = yaml.safe_load((ROOT / "charts/relay/rules/relay.yaml").read_text())["groups"]
    signs = {sign for each in PHASES for sign in (*each.must, *each.may)}
    signs -= {phases.STATUS_UNAVAILABLE, phases.TARGET_DOWN, phases.COMMIT_FAILED}
    assert {each.split()[0] for each in signs} <= {*LEVELS, *(each["alert"] for each in group["rules"])}
