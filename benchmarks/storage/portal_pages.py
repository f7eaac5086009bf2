"""Measures the buffers that each portal page reads, with 100,000 endpoints and 10 million jobs."""

from benchmarks.catalog import Figures
from relay.local.sandbox import Sandbox
from tests.support.environment import OPTIONS
from tests.support.postgres import Postgres
from tests.support.web.portal_buffers import meter

# One in this number of jobs belongs to the measured tenant, so that each of its jobs is on a separate heap page.
EVERY = 100


async def measure(*, endpoints: int = 100_000, jobs: int = 10_000_000) -> Figures:
    """Prints the buffer count of each page."""
    with Sandbox() as sandbox, Postgres(sandbox, options=OPTIONS, tcp=True) as postgres:
        async with meter(postgres.create_database("portal")) as measured:
            await measured.grow(endpoints=endpoints, jobs=jobs, every=EVERY)
            pages = await measured.pages()
    print(f"Buffers per portal page, with {endpoints:,} endpoints and {jobs:,} jobs ({jobs // EVERY:,} for the tenant)")
    for path, buffers in pages.items():
        print(f"{path:36} {buffers:9,}")
    return {"buffers": pages}
