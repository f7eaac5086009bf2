"""The number of pages that a claim reads is nearly independent of the other rows in the job table."""

from collections.abc import Callable, Mapping

import pytest

from benchmarks.storage import claim_pages, kept, recurring
from relay.local.sandbox import Sandbox
from tests.support.engine.claim_cost import MAX_RATIO
from tests.support.postgres import Postgres
from tests.support.scenario import Length


@pytest.mark.parametrize(
    "sizes",
    [
        pytest.param(claim_pages.QUICK, id="160,000 jobs in trouble"),
        pytest.param(claim_pages.FULL, id="millions in trouble", marks=pytest.mark.long),
        pytest.param({**claim_pages.QUICK, "broken": 10_000_000}, id="10 million due", marks=pytest.mark.long),
    ],
)
async def test_claim_on_a_large_table_reads_at_most_1_5x_the_pages_of_a_small_table(
    sizes: Mapping[str, int], report: Callable
) -> None:
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=claim_pages.OPTIONS) as postgres:
        pages = await claim_pages.measure_claim_pages(postgres, sizes)
    ratios = {situation: large / small for situation, (small, large) in pages.items()}
    report(f"at most {max(ratios.values()):.2f} times the pages")
    assert {situation: ratio for situation, ratio in ratios.items() if ratio > MAX_RATIO} == {}


async def test_keeping_or_deleting_delivered_jobs_adds_few_page_reads_to_a_claim(
    length: Length, report: Callable
) -> None:
    costs = (await kept.measure(jobs=length(100_000, 2_000_000)))["claim"]
    pages = {name: cost["pages"] for name, cost in costs.items()}
    report(pages)
    assert pages["kept"] <= 1.25 * pages["none"]
    assert pages["deleted meanwhile"] <= 1.25 * pages["kept"]


async def test_claim_reads_few_pages_per_earlier_job_of_an_entity_while_vacuum_is_blocked(report: Callable) -> None:
    pages = (await recurring.measure())["pages_for_each_earlier_job"]
    report(pages)
    assert pages["no backlog"] <= 3.5
    assert pages["a backlog"] <= 4.0
    assert pages["a backlog, and no slot to chain"] <= 6.5
