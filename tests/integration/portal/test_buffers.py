"""The buffer reads of a portal page do not grow with table size. The `portal-pages` benchmark uses larger tables."""

import pytest

from relay.operator.endpoints import history
from tests.support.environment import MAJOR
from tests.support.web.portal_buffers import MAX_BUFFERS, meter


@pytest.mark.skipif(MAJOR == "14", reason="a session of PostgreSQL 14 cannot be told to report its counts")
async def test_buffer_reads_per_portal_page_stay_nearly_constant_when_the_tables_double(
    postgres, template, monkeypatch
):
    monkeypatch.setattr(history, "_SORT_SIZE", 1_000)
    async with meter(postgres.create_database("portal_buffers", template=template)) as measured:
        await measured.grow(endpoints=1_000, jobs=32_000, every=2)
        small = await measured.pages()
        await measured.grow(endpoints=2_000, jobs=64_000, every=2)
        large = await measured.pages()
    assert 0 < min(large.values()) <= max(large.values()) <= MAX_BUFFERS
    # Allow some growth, because a B-tree index may have gained a level.
    assert {page: (small[page], large[page]) for page in large if large[page] > 1.4 * small[page] + 20} == {}
