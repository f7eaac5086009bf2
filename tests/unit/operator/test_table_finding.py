"""The states of the job table that take hours, or another server, to bring about."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from relay.operator.findings.table_rules import TableActivity, TableState, aged_table_finding

BUSY = TableState(
    age=150_000_000,
    freeze_age=200_000_000,
    server_vacuums=True,
    table_allows_it=True,
    manual_vacuums=0,
    vacuumed_at=datetime(2026, 1, 31, tzinfo=UTC),
    live_rows=1_000_000,
    dead_rows=400_000,
    unsettled_pages=0,
    index_bytes=200_000_000,
)


def sentence(old_changes=0, **changed):
    table = replace(BUSY, **changed)
    found = table.is_suspect and aged_table_finding(
        table, TableActivity(busiest_hour=0, old_changes=old_changes, vacuum_runs=False)
    )
    return found.message if found else ""


def test_vacuum_is_late_once_the_old_changes_exceed_what_any_usual_setting_allows():
    assert sentence(old_changes=249_999) == ""
    assert "has not been vacuumed since 2026-01-31" in sentence(old_changes=250_000)


def test_changes_whose_rows_are_gone_make_no_vacuum_late():
    assert sentence(old_changes=250_000, dead_rows=60_000) == ""


def test_a_server_without_autovacuum_is_told_to_switch_it_on():
    assert sentence(server_vacuums=False).endswith("then set `autovacuum = on` for the server")


def test_a_schedule_of_vacuums_replaces_autovacuum_until_it_is_late():
    assert sentence(server_vacuums=False, manual_vacuums=10) == ""
    assert "has not been vacuumed" in sentence(old_changes=250_000, server_vacuums=False, manual_vacuums=10)


def test_a_small_table_may_have_empty_indexes_and_no_vacuum():
    assert sentence(live_rows=0, dead_rows=49_999, index_bytes=9_999_999, server_vacuums=False) == ""


@pytest.mark.parametrize(("freeze_age", "limit"), [(1_200_000_000, 1_400_000_000), (2_000_000_000, 1_600_000_000)])
def test_a_server_that_freezes_late_has_time_to_do_so_until_the_failsafe(freeze_age, limit):
    assert sentence(freeze_age=freeze_age, age=limit - 1) == ""
    assert "FREEZE" in sentence(freeze_age=freeze_age, age=limit)
