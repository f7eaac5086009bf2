"""Retained rows add few page reads to CLI queries and claims, and the job table stays stable under turnover."""

import pytest

from benchmarks.catalog import Figures
from benchmarks.storage import retain
from tests.support.scenario import Length


@pytest.fixture(scope="module")
async def measurements(length: Length) -> Figures:
    return await retain.measure(length=length)


@pytest.mark.parametrize("destinations", [10, 100])
@pytest.mark.parametrize("command", ["relay_status", "relay_dead_list", "relay_operations"])
def test_inspection_commands_read_at_most_20_000_pages(measurements: Figures, command: str, destinations: int) -> None:
    assert measurements[f"{command}_pages_{destinations}_destinations"] <= 20_000


def test_retention_cleanup_raises_pages_per_claim_by_at_most_50_percent(measurements: Figures) -> None:
    assert measurements["cleaning_claim_pages_ratio"] <= 1.5


def test_job_table_and_its_indexes_grow_at_most_1_5x_as_jobs_are_added_and_deleted(measurements: Figures) -> None:
    # Ignore small indexes, where a few extra pages would look like large growth.
    large = [name for name, pages in measurements["turnover_settled_pages"].items() if pages > 10]
    assert "job" in large
    growths = {name: measurements[f"turnover_{name}_growth"] for name in large}
    assert {name: growth for name, growth in growths.items() if growth > 1.5} == {}


def test_deleting_on_settle_writes_no_more_wal_than_deleting_later(measurements: Figures) -> None:
    assert measurements["wal_ratio"] <= 1.0
