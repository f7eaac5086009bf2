"""Findings about vacuum on the job table, for states that would take hours or another server to reproduce."""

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


def finding_message(old_changes=0, **changed):
    table = replace(BUSY, **changed)
    found = table.is_suspect and aged_table_finding(
        table, TableActivity(busiest_hour=0, old_changes=old_changes, vacuum_runs=False)
    )
    return found.message if found else ""


def test_vacuum_is_reported_overdue_once_old_row_changes_reach_the_threshold():
    assert finding_message(old_changes=249_999) == ""
    assert "has not been vacuumed since 2026-01-31" in finding_message(old_changes=250_000)


def test_vacuum_is_not_reported_overdue_if_few_dead_rows_remain():
    assert finding_message(old_changes=250_000, dead_rows=60_000) == ""


def test_finding_advises_enabling_autovacuum_if_it_is_off():
    assert finding_message(server_vacuums=False).endswith("then set `autovacuum = on` for the server")


def test_manual_vacuums_suppress_the_autovacuum_finding_until_vacuum_is_overdue():
    assert finding_message(server_vacuums=False, manual_vacuums=10) == ""
    assert "has not been vacuumed" in finding_message(old_changes=250_000, server_vacuums=False, manual_vacuums=10)


def test_small_table_gets_no_finding_for_index_bloat_or_disabled_autovacuum():
    assert finding_message(live_rows=0, dead_rows=49_999, index_bytes=9_999_999, server_vacuums=False) == ""


@pytest.mark.parametrize(("freeze_age", "limit"), [(1_200_000_000, 1_400_000_000), (2_000_000_000, 1_600_000_000)])
def test_freeze_warning_threshold_rises_with_the_configured_freeze_age_up_to_the_failsafe_age(freeze_age, limit):
    assert finding_message(freeze_age=freeze_age, age=limit - 1) == ""
    assert "FREEZE" in finding_message(freeze_age=freeze_age, age=limit)
