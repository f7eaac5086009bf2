"""The snapshot of a large table survives kills, and needs about as much memory as that of a small one."""

import pytest

from benchmarks.catalog import Figures
from benchmarks.produce import snapshot
from relay.operator.captures.snapshot import DEFAULT_MAX_BACKLOG
from tests.support.scenario import Length

GROWTH = 1.2


@pytest.fixture(scope="module")
async def measurements(length: Length) -> Figures:
    return await snapshot.measure(rows=length(50_000, 1_000_000))


def test_snapshot_creates_exactly_one_job_per_row(measurements: Figures) -> None:
    assert (measurements["missing"], measurements["repeated"]) == (0, 0)


def test_snapshot_command_memory_does_not_grow_with_table_size(measurements: Figures) -> None:
    assert 0 < measurements["command_mib"] <= GROWTH * measurements["command_mib_for_1000_rows"]


def test_snapshot_database_session_memory_does_not_grow_with_table_size(measurements: Figures) -> None:
    # Allow 4 MiB extra: a session uses only a few MiB, and the small table's two batches do not fill its caches.
    assert 0 < measurements["session_mib"] <= GROWTH * measurements["session_mib_for_1000_rows"] + 4


def test_snapshot_keeps_the_backlog_near_max_backlog(measurements: Figures) -> None:
    # The backlog can exceed the limit, because a replica releases claimed jobs that it cannot start.
    assert measurements["highest_backlog"] <= GROWTH * DEFAULT_MAX_BACKLOG
