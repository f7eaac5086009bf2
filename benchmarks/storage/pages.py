"""Measures the buffers that each dashboard page reads, according to PostgreSQL's statistics.

Filling the table takes half a minute by default. With `--jobs 50000000`, it takes half an hour and 20 GB.
"""

import asyncio

from benchmarks.catalog import Figures
from benchmarks.kit.installations import create_migrated_db
from relay.local.sandbox import Sandbox
from tests.support.databases import run
from tests.support.engine.backlog import fill
from tests.support.environment import OPTIONS
from tests.support.postgres import Postgres
from tests.support.waiting import eventually
from tests.support.web.dashboard import TOKENS, log_in, site

REQUESTS = 8
PATHS = {
    "overview": "/admin/",
    "destinations": "/admin/destinations",
    "destination": "/admin/destinations/lanes",
    "destination, 7 days": "/admin/destinations/lanes?period=7d",
    "jobs": "/admin/jobs",
    "jobs, none of which fits": "/admin/jobs?topic=nothing-like-it",
    "jobs of an hour, by error": "/admin/jobs?since=2h&until=1h&error=nothing-like-it",
    "running jobs": "/admin/jobs?status=running",
    "dead letters": "/admin/dead",
    "dead letters of one destination": "/admin/dead?destination=skipped",
    "redrive of one": "/admin/dead/redrive?id={dead}",
    "redrive of all that fit": "/admin/dead/redrive?all=1",
    "discard of all that fit": "/admin/dead/discard?all=1",
    "retry of all that wait": "/admin/jobs/retry?destination=backoff",
    "a dead job": "/admin/jobs/{dead}",
    "a due job behind very many": "/admin/jobs/{last}",
    "a job of the hot entity": "/admin/jobs/{hot}",
    "jobs of a tenant": "/admin/jobs?tenant=nothing-like-it",
    "waiting jobs of endpoints": "/admin/jobs?status=waiting&destination=ep.*",
    "payload search": "/admin/jobs?since=2h&payload=$.note%3D%3D1",
    "events": "/admin/jobs?topic=relay.*",
    "attempts": "/admin/attempts",
    "attempts of one entity": "/admin/attempts?entity=nothing-like-it",
    "replays": "/admin/replays",
    "replay of 100,000 jobs": "/admin/replays/new?destination=plain&limit=100000",
    "operations": "/admin/operations",
    "API: a dead job": "/admin/api/v1/jobs/{dead}",
}
_BUFFERS = "SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = current_database()"
_ENDED = "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'relay web'"
_IDS = {
    "dead": "SELECT min(id) FROM outbox.job WHERE status = 'dead'",
    "last": "SELECT id FROM outbox.job WHERE status = 'pending' AND destination = 'plain' ORDER BY run_at DESC LIMIT 1",
    "hot": "SELECT min(id) FROM outbox.job WHERE destination = 'hot'",
}

# A week of traffic statistics for 50 busy destinations.
_TRAFFIC = """
INSERT INTO outbox.traffic (step, at, destination, delivered, durations)
SELECT step, date_trunc(step, now(), 'UTC') - n * ('1 ' || step)::interval, coalesce(d.name, 'other-' || place), 1,
       array_fill(1, '{14}')
  FROM (VALUES ('minute', 120), ('hour', 192)) AS s (step, steps)
 CROSS JOIN LATERAL generate_series(0, s.steps - 1) n
 CROSS JOIN generate_series(1, 50) place
  LEFT JOIN unnest('{plain,lanes,backoff,hot}'::text[]) WITH ORDINALITY AS d (name, place) USING (place)
"""


async def _buffers(dsn: str, path: str) -> float:
    """Returns the mean buffer count per request. Several requests are sent, to include cached statement plans.

    A session is guaranteed to report its statistics only when it ends, so each page uses its own connections.
    """
    before = await _fetch_int(dsn, _BUFFERS)
    async with site(dsn) as found, found.browser() as browser:
        await log_in(browser, TOKENS["admin"])
        for _ in range(REQUESTS):
            response = await browser.get(path, headers={"Authorization": f"Bearer {TOKENS['admin']}"}, timeout=60)
            assert response.status_code in {200, 409}, response.text
    await eventually(lambda: _fetch_int(dsn, _ENDED), "the dashboard's sessions to end", every_s=0.01)
    return (await _fetch_int(dsn, _BUFFERS) - before) / REQUESTS


async def _fetch_int(dsn: str, query: str) -> int:
    [[found]] = await run(dsn, query)
    return int(found)


async def measure(*, jobs: int = 2_000_000) -> Figures:
    """Prints the buffer count of each page."""
    with Sandbox() as sandbox, Postgres(sandbox, options=OPTIONS, tcp=True) as postgres:
        dsn = await create_migrated_db(postgres, "pages")
        await asyncio.to_thread(fill, dsn, jobs // 14)
        await run(dsn, _TRAFFIC)
        ids = {name: await _fetch_int(dsn, query) for name, query in _IDS.items()}
        filled = await _fetch_int(dsn, "SELECT count(*) FROM outbox.job")
        print(f"Buffers read per dashboard page, with {filled:,} jobs")
        buffers = {}
        for name, path in PATHS.items():
            buffers[name] = await _buffers(dsn, path.format(**ids))
            print(f"{name:34} {buffers[name]:9,.0f}")
    return {"buffers": buffers}
