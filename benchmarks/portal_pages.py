"""The buffers that each page of the portal reads, with 100,000 endpoints and 10 million jobs."""

import argparse
import asyncio
import sys

from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.surroundings import OPTIONS
from tests.support.web.portal_buffers import MOST, meter

# The tenant's jobs lie so far apart that each is on a page of its own.
EVERY = 100


async def _main(dsn: str, endpoints: int, jobs: int) -> int:
    async with meter(dsn) as measured:
        await measured.grow(endpoints=endpoints, jobs=jobs, every=EVERY)
        pages = await measured.pages()
    print(f"{endpoints:,} endpoints, {jobs:,} jobs, {jobs // EVERY:,} of the tenant; at most {MOST:,} buffers a page")
    for path, buffers in pages.items():
        print(f"{path:36} {buffers:9,}{'  TOO MANY' if buffers > MOST else ''}")
    return max(pages.values()) > MOST


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", type=int, default=100_000)
    parser.add_argument("--jobs", type=int, default=10_000_000)
    arguments = parser.parse_args()
    with Sandbox() as sandbox, Postgres(sandbox, options=OPTIONS, tcp=True) as postgres:
        sys.exit(asyncio.run(_main(postgres.create_database("portal"), arguments.endpoints, arguments.jobs)))
