"""The table of ways is complete: it covers the states, the codes and the alerts, and so do the pages."""

import re

import yaml

from relay.model.finding import LEVELS
from relay.rules.matching.topics import EVENT_TOPICS
from tests.support.pages import inline_code, table, text
from tests.system.findings.ways import WAYS

RUNBOOK = "docs/operate/runbook.md"


def test_each_code_has_a_way():
    assert {way.codes[0] for way in WAYS.values()} == set(LEVELS)


def test_each_state_but_done_has_a_way():
    states = {state for _, to, *_ in table("ARCHITECTURE.md", "from") for state in inline_code(to)}
    assert {way.state for way in WAYS.values()} - {None} == states - {"done"}


def test_the_runbook_has_each_code_and_says_where_the_warnings_begin():
    section = text(RUNBOOK).partition("\n## Findings\n")[2]
    codes = re.findall(r"^### (.+)", section, re.MULTILINE)
    [first_warning] = re.findall(r"`(\w+)` on are warnings", section)
    levels = ["critical" if place < codes.index(first_warning) else "warning" for place in range(len(codes))]
    assert list(zip(codes, levels, strict=True)) == list(LEVELS.items())


def test_each_alert_has_a_finding_or_a_reason():
    [group] = yaml.safe_load(text("charts/relay/rules/relay.yaml"))["groups"]
    rows = {inline_code(alert)[0]: found for alert, *_, found in table("docs/operate/alerts.md", "alert")}
    assert sorted(rows) == sorted(rule["alert"] for rule in group["rules"])
    for alert, found in rows.items():
        linked = set(re.findall(r"\[`(\w+)`\]\(runbook\.md#\1\)", found))
        assert re.match(r"No finding, since \w+", found) or LEVELS.keys() >= linked != set(), alert


def test_the_check_of_filters_knows_each_event():
    assert tuple(re.findall(r"^### (relay\.\S+)", text("docs/operate/events.md"), re.MULTILINE)) == EVENT_TOPICS
