"""The finding scenarios cover every finding code and job status, and the docs list every code and event."""

import re

from relay.model.finding import LEVELS
from relay.rules.matching.topics import EVENT_TOPICS
from tests.support.markdown import text
from tests.system.findings.scenarios import SCENARIOS

RUNBOOK = "docs/operate/runbook.md"


def test_every_finding_code_has_a_scenario():
    assert {way.codes[0] for way in SCENARIOS.values()} == set(LEVELS)


def test_every_job_status_except_done_has_a_scenario():
    [statuses] = re.findall(r"(.*)\s+THEN 'job_status_is_known'", text("schema/job.sql"))
    states = set(re.findall(r"'(\w+)'", statuses))
    assert {way.state for way in SCENARIOS.values()} - {None} == states - {"done"}


def test_runbook_has_a_section_for_every_finding_code():
    section = text(RUNBOOK).partition("\n## Findings\n")[2]
    assert re.findall(r"^### (.+)", section, re.MULTILINE) == list(LEVELS)


def test_critical_finding_codes_are_listed_before_warnings():
    critical = list(LEVELS).index("destination_paused")
    assert list(LEVELS.values()) == ["critical"] * critical + ["warning"] * (len(LEVELS) - critical)


def test_event_topics_constant_matches_the_documented_events():
    assert tuple(re.findall(r"^### (relay\.\S+)", text("docs/operate/events.md"), re.MULTILINE)) == EVENT_TOPICS
