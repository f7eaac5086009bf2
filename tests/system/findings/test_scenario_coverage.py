"""The table of ways is complete: it covers the states and the codes, and so do the pages."""

import re

from relay.model.finding import LEVELS
from relay.rules.matching.topics import EVENT_TOPICS
from tests.support.markdown import inline_code, table, text
from tests.system.findings.scenarios import SCENARIOS

RUNBOOK = "docs/operate/runbook.md"


def test_each_code_has_a_way():
    assert {way.codes[0] for way in SCENARIOS.values()} == set(LEVELS)


def test_each_state_but_done_has_a_way():
    states = {state for _, to, *_ in table("ARCHITECTURE.md", "from") for state in inline_code(to)}
    assert {way.state for way in SCENARIOS.values()} - {None} == states - {"done"}


def test_the_runbook_has_each_code():
    section = text(RUNBOOK).partition("\n## Findings\n")[2]
    assert re.findall(r"^### (.+)", section, re.MULTILINE) == list(LEVELS)


def test_the_critical_findings_come_before_the_warnings():
    critical = list(LEVELS).index("destination_paused")
    assert list(LEVELS.values()) == ["critical"] * critical + ["warning"] * (len(LEVELS) - critical)


def test_the_check_of_filters_knows_each_event():
    assert tuple(re.findall(r"^### (relay\.\S+)", text("docs/operate/events.md"), re.MULTILINE)) == EVENT_TOPICS
