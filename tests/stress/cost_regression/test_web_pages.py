"""Dashboard and portal pages read a bounded number of buffers, even with a very large job table."""

from collections.abc import Callable

from benchmarks.storage import pages, portal_pages
from tests.support.scenario import Length
from tests.support.web.portal_buffers import MAX_BUFFERS


async def test_dashboard_page_reads_at_most_20_000_buffers(length: Length, report: Callable) -> None:
    buffers = (await pages.measure(jobs=length(200_000, 2_000_000)))["buffers"]
    report(f"at most {max(buffers.values()):,.0f} buffers")
    assert {name: count for name, count in buffers.items() if count > 20_000} == {}


async def test_portal_page_reads_at_most_20_000_buffers(length: Length, report: Callable) -> None:
    figures = await portal_pages.measure(endpoints=length(10_000, 100_000), jobs=length(500_000, 10_000_000))
    report(f"at most {max(figures['buffers'].values()):,} buffers")
    assert {path: count for path, count in figures["buffers"].items() if count > MAX_BUFFERS} == {}
