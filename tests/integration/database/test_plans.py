"""No statement scans a whole table or gets much more expensive as the table grows, with any planner statistics."""

import re
from collections.abc import Iterator
from contextlib import closing
from functools import cache
from typing import NamedTuple, get_args

import psycopg
import pytest

from relay.database.statements import SQL, Parameters
from tests.integration.plans.engine import CASES, SEARCHES, Case
from tests.support.engine.backlog import disable_autovacuum, fill, fill_unanalyzed
from tests.support.engine.plan import (
    Mode,
    Planner,
    Statistics,
    buffers,
    indexes,
    named_indexes,
    nodes,
    numbered_statement,
    rows_in_loops,
    seq_scanned_tables,
)
from tests.support.postgres import Postgres

pytestmark = pytest.mark.slow

MANY, FEW = 30_000, 200
UNSEEN, BURST = 20_000, 4_000
_EXTREME = re.compile(rb"SELECT (min|max)\(\w\.\w+\)\s+FROM outbox")
#: Only CLI commands run these statements, so a plan made for an empty table is never reused once it has grown.
_CLI_ONLY = {"script_check_version", "sequences"}
WITH_EXTREMES = sorted({name for name, text in SQL.items() if _EXTREME.search(text)} - _CLI_ONLY)
_DELIVERED = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, finished_at)
SELECT 'd' || n % 50, 't', 'old' || n, '1', 'done', false, now() FROM generate_series(1, 5000) n
"""
modes = pytest.mark.parametrize("mode", get_args(Mode))
every_statistics_state = pytest.mark.parametrize("statistics", get_args(Statistics))


every_case = pytest.mark.parametrize("name", CASES)


@pytest.fixture(scope="session")
def small(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner for a table with a few thousand jobs."""
    dsn = postgres.create_database("small", template=template)
    fill(dsn, FEW)
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.fixture(scope="session")
def large(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner for a table with 300,000 pending jobs and 120,000 other jobs."""
    dsn = postgres.create_database("large", template=template)
    fill(dsn, MANY)
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.fixture(scope="session")
def planned_when_empty(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner that cached its plans while the table was empty, like a relay started before its producers."""
    dsn = postgres.create_database("planned_when_empty", template=template)
    with closing(Planner(dsn)) as planner, psycopg.connect(dsn, autocommit=True) as producer:
        disable_autovacuum(producer)
        for case in CASES.values():
            with planner.use_statistics("analysed"):
                planner.explain(case.statement, case.parameters(planner), "generic")
        fill_unanalyzed(producer, UNSEEN)
        yield planner


@pytest.fixture(scope="session")
def planned_with_one_job(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner that cached its plans after ANALYZE found a single job, like a relay at the start of a burst."""
    dsn = postgres.create_database("planned_with_one_job", template=template)
    with closing(Planner(dsn)) as planner, psycopg.connect(dsn, autocommit=True) as producer:
        disable_autovacuum(producer)
        producer.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}')")
        producer.execute("VACUUM ANALYZE")
        for case in CASES.values():
            with planner.use_statistics("analysed"):
                planner.explain(case.statement, case.parameters(planner), "generic")
        fill_unanalyzed(producer, BURST)
        yield planner


@pytest.fixture(scope="session")
def analyzed_while_quiet(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner whose statistics say that every job is delivered, as at the start of a burst."""
    dsn = postgres.create_database("analyzed_while_quiet", template=template)
    with closing(Planner(dsn)) as planner, psycopg.connect(dsn, autocommit=True) as producer:
        disable_autovacuum(producer)
        producer.execute(_DELIVERED)
        producer.execute("VACUUM ANALYZE")
        fill_unanalyzed(producer, FEW)
        yield planner


@pytest.fixture(scope="session")
def emptied(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner for empty tables whose statistics are up to date."""
    dsn = postgres.create_database("emptied", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("VACUUM ANALYZE")
    with closing(Planner(dsn)) as planner:
        yield planner


class Execution(NamedTuple):
    buffers: int
    rows_in_loops: int
    seq_scanned_tables: set[str]
    indexes: set[str]


@cache
def parameters_of(case: Case, planner: Planner) -> Parameters:
    """Returns a case's parameters. They are cached because the lookup scans the table, which no test changes."""
    return case.parameters(planner)


@cache
def execution(planner: Planner, case: Case, mode: Mode, statistics: Statistics) -> Execution:
    """Runs the statement twice, and describes the second execution."""
    parameters = parameters_of(case, planner)
    for _ in range(2):
        with planner.use_statistics(statistics):
            plan = planner.explain(case.statement, parameters, mode, analyze=True)
    return Execution(buffers(plan), rows_in_loops(plan), seq_scanned_tables(plan), indexes(plan))


def cost(planner: Planner, case: Case, mode: Mode, statistics: Statistics) -> int:
    return execution(planner, case, mode, statistics).buffers


def max_rows(small: Planner, case: Case, mode: Mode) -> float:
    """Returns the limit on the rows in loops. A nested loop over two copies of a batch of 64 would add 4,096 rows."""
    return 1.5 * execution(small, case, mode, "analysed").rows_in_loops + 1_000


@every_case
@modes
@every_statistics_state
def test_statement_avoids_seq_scans_and_uses_only_the_indexes_listed_in_its_sql_file(
    large: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    case = CASES[name]
    executed = execution(large, case, mode, statistics)
    assert not executed.seq_scanned_tables & {"job", "attempt", "operation", "expiry"}
    used = {index for index in executed.indexes if index.startswith(("job_", "attempt_", "operation_"))}
    assert used <= named_indexes(case.statement)


@every_case
@modes
@every_statistics_state
def test_statement_cost_stays_bounded_with_300_000_waiting_jobs(
    small: Planner, large: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    case = CASES[name]
    ordinary = cost(small, case, mode, "analysed")
    assert cost(large, case, mode, statistics) <= 1.5 * ordinary + case.extra
    assert execution(large, case, mode, statistics).rows_in_loops <= max_rows(small, case, mode)


@every_case
def test_rows_in_loops_stay_linear_after_an_analyze_that_found_no_waiting_job(
    small: Planner, analyzed_while_quiet: Planner, name: str
) -> None:
    case = CASES[name]
    assert execution(analyzed_while_quiet, case, "generic", "analysed").rows_in_loops <= max_rows(
        small, case, "generic"
    )


@every_case
def test_plan_cached_for_an_empty_table_stays_cheap_once_the_table_is_full(
    small: Planner, planned_when_empty: Planner, name: str
) -> None:
    case = CASES[name]
    ordinary = cost(small, case, "generic", "analysed")
    assert cost(planned_when_empty, case, "generic", "analysed") <= 1.5 * ordinary + case.extra


@every_case
def test_plan_cached_for_a_nearly_empty_analyzed_table_stays_cheap_after_a_burst(
    small: Planner, planned_with_one_job: Planner, name: str
) -> None:
    case = CASES[name]
    ordinary = cost(small, case, "generic", "analysed")
    assert cost(planned_with_one_job, case, "generic", "analysed") <= 1.5 * ordinary + case.extra


@pytest.mark.parametrize("name", WITH_EXTREMES)
def test_min_or_max_planned_for_an_empty_table_does_not_scan_a_whole_index(emptied: Planner, name: str) -> None:
    """On an empty table, PostgreSQL 14 and 15 estimate that a full index scan is just as cheap for min() or max()."""
    with emptied.use_statistics("analysed"):
        plan = emptied.explain(name, dict.fromkeys(numbered_statement(name)[1]), "generic")
    aggregated = [child for node in nodes(plan) if node.get("Strategy") == "Plain" for child in node["Plans"]]
    whole = {each["Index Name"] for each in aggregated if "Index Name" in each and "Index Cond" not in each}
    # job_running is exempt because the replicas' concurrency limits keep it small, and there are few captures.
    assert whole <= {"job_running", "query_capture_pkey"}


@pytest.mark.parametrize("mode", get_args(Mode))
def test_claim_reads_at_most_20_pages_per_unordered_job_and_40_per_ordered_job(large: Planner, mode: Mode) -> None:
    assert cost(large, CASES["claim, no entity"], mode, "analysed") <= 64 * 20
    assert cost(large, CASES["claim, 64 lanes"], mode, "analysed") <= 64 * 40


@pytest.mark.parametrize("name", SEARCHES)
@modes
@every_statistics_state
def test_search_of_unfinished_jobs_uses_only_the_indexes_listed_in_its_sql_file(
    large: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    with large.use_statistics(statistics):
        plan = large.explain(name, SEARCHES[name], mode)
    assert "job" not in seq_scanned_tables(plan)
    used = {index for index in indexes(plan) if index.startswith("job_")}
    assert used
    assert used <= named_indexes(name)


def test_longest_wait_s_function_reads_few_pages(large: Planner) -> None:
    for _ in range(2):  # the first execution plans the function, which reads the catalog
        [[[explained]]] = large.fetch("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT outbox.longest_wait_s()")
    assert buffers(explained["Plan"]) <= 2 * cost(large, CASES["first_due"], "generic", "analysed") + 20
