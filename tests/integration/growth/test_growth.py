"""Checks that query costs stay bounded as the outbox grows, by running each case on two datasets.

Both datasets simulate an incident, and one is ten times as large as the other. incident.sql defines the jobs, and
comparison.py defines the limits. The cases are in commands.py, routes.py, replicas.py and rare_statements.py. Add any
new batch size or row limit to caps.py, or the statement's cost will appear to grow.

Use `-k 'command and cancel'` to run some of the cases. `--length full` tries more filter values, on datasets that are
ten times as large. The cases take minutes, so they run in the nightly stage `functional` and in `make release-check`,
and `growth-14` repeats them on PostgreSQL 14. CI checks that every command, route and filter has a case.
"""

import os
import re

import pytest

from relay.model.loop import LoopName
from tests.integration.growth import caps, commands, known_issues, replicas, routes, statements
from tests.integration.growth.cases import GrowthLimit
from tests.integration.growth.comparison import find_growth, statements_in
from tests.integration.growth.runs import select_cases
from tests.support.scenario import Length

SHORT_CASES = select_cases(Length("short"))

# The timeout is long because a coverage test that runs alone has to run every case first.
pytestmark = pytest.mark.timeout(1_800)


@pytest.mark.long
def test_query_cost_stays_within_its_limit_on_a_ten_times_larger_outbox(runs, case):
    found = [each for each in find_growth(case, *runs.of(case)) if not known_issues.find_known_issue(case, each)]
    if found and case.whole is GrowthLimit.LOOPS:
        # A stalled machine can make a replica collect one large batch, such as a settle of 60 jobs instead of 6. Run
        # the case again, because real growth affects the same statement in every run.
        repeated = {each.what for each in find_growth(case, *runs.again(case))}
        found = [each for each in found if each.what in repeated]
    if found:
        pytest.fail("; ".join(map(str, found)), pytrace=False)


@pytest.mark.skipif("RELAY_TEST_POSTGRES" in os.environ, reason="index depths differ in other major versions")
@pytest.mark.long
def test_every_known_growth_issue_still_reproduces(runs):
    shown = {
        known_issues.find_known_issue(case, each)
        for case, *both in runs.completed()
        for each in find_growth(case, *both)
    }

    assert set(known_issues.KNOWN_ISSUES) - shown == set()


@pytest.mark.long
def test_every_statement_on_job_tables_is_measured_or_exempt(runs):
    ran = {name for _, small, large in runs.completed() for name in statements_in(small) & statements_in(large)}
    not_run = [
        path for path, name in statements.JOB_STATEMENTS.items() if name not in ran or path.startswith("testing/")
    ]

    unexcused = sorted(path for path in not_run if not statements.find_exemption(path))
    assert not unexcused, f"add a case that runs each of these, or a reason to NOT_RUN: {' '.join(unexcused)}"
    assert set(statements.NOT_RUN) == set(map(statements.find_exemption, not_run))


@pytest.mark.long
def test_every_replica_loop_is_measured_or_exempt(runs):
    ran = {each.loop for case in replicas.CASES for each in runs.of(case)[1][0]}

    missing = set(LoopName) - ran - replicas.LOOPS_NOT_AWAITED.keys()
    assert not missing, f"give these loops work in a run of replicas.py: {' '.join(missing)}"


def test_every_command_and_filter_option_has_a_growth_case():
    lines = [case.line for case in SHORT_CASES if case.kind == "command"] + replicas.COMMANDS
    tried = {(commands.command_name(line), word) for line in lines for word in ["", *line.split()]}
    needed = commands.COMMANDS.keys() - commands.NOT_RUN.keys()

    missing = {(name, flag) for name in needed for flag in ["", *commands.filter_options(name)]} - tried
    assert not missing, f"add cases to commands.py, or values to cases.py: {sorted(missing)}"


@pytest.mark.parametrize(("kind", "declared"), [("admin", routes.ADMIN), ("portal", routes.PORTAL)])
def test_every_route_and_filter_has_a_growth_case(kind, declared):
    lines = [case.line.partition("?") for case in SHORT_CASES if case.kind == kind]
    missing = []
    for route in declared.keys() - routes.NOT_RUN:
        pattern = re.compile(re.sub(r"\{\w+}", r"(?:\\{\\w+}|acme|billing)", route))
        queries = [query for path, _, query in lines if pattern.fullmatch(path)]
        given = {name for query in queries for name in re.findall(r"(\w+)=", query)}
        missing += [f"{route}?{name}" for name in set(declared[route]) - given - routes.NEUTRAL] if queries else [route]

    assert not missing, f"add cases to routes.py, or values to cases.py: {sorted(missing)}"


def test_no_statement_selects_first_attempts_in_a_form_that_the_job_due_index_cannot_serve():
    assert statements.find_unindexed_ranges() == []


def test_every_constant_lowered_by_the_growth_test_still_exists():
    assert caps.find_outdated() == []
