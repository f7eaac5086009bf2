"""Old rows cost a look and a claim few pages, and a table whose jobs are replaced does not grow."""

import pytest

from benchmarks.catalog import Figures
from benchmarks.storage import retain
from tests.support.scenario import Length


@pytest.fixture(scope="module")
async def figures(length: Length) -> Figures:
    return await retain.measure(length=length)


@pytest.mark.parametrize("destinations", [10, 100])
@pytest.mark.parametrize("command", ["relay_status", "relay_dead_list", "relay_operations"])
def test_a_look_reads_at_most_20_000_pages(figures: Figures, command: str, destinations: int) -> None:
    assert figures[f"{command}_pages_{destinations}_destinations"] <= 20_000


def test_a_claim_reads_at_most_1_5_times_its_pages_while_rows_are_deleted(figures: Figures) -> None:
    assert figures["cleaning_claim_pages_ratio"] <= 1.5


def test_the_table_and_its_indexes_grow_at_most_1_5_times_under_turnover(figures: Figures) -> None:
    # A few pages more are a large share of a small index.
    large = [name for name, pages in figures["turnover_settled_pages"].items() if pages > 10]
    assert "job" in large
    growths = {name: figures[f"turnover_{name}_growth"] for name in large}
    assert {name: growth for name, growth in growths.items() if growth > 1.5} == {}


def test_a_settle_that_deletes_writes_no_more_wal_than_a_later_deletion(figures: Figures) -> None:
    assert figures["wal_ratio"] <= 1.0
