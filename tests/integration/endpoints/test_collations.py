"""Scans that include or skip the jobs of endpoints (`ep.*`) work in collations that sort those names unusually.

Danish sorts `aa` after `z`, Azerbaijani sorts `q` before `p`, and the shifted English collation ignores the dot.
"""

import json

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.endpoints.catalog import sync_catalog
from relay.operator.jobs.dead_groups import dead_groups
from relay.operator.jobs.search import executor, listing
from relay.operator.jobs.search.cursor import parse_cursor
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from tests.support.databases import connected
from tests.support.endpoints.policy import POLICY
from tests.support.environment import OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import column

pytestmark = pytest.mark.needs("postgresql-15")  # The embedded server is built without ICU.

ENDPOINTS = [f"ep.{digits * 10}" for digits in ("00", "aa", "ff")]
CONFIGURED = ["aarhus", "billing", "epay", "shop"]
_JOBS = """
INSERT INTO outbox.job (destination, tenant, topic, entity_key, payload, status, holds_lane, attempts, claims,
                        finished_at)
SELECT name, CASE WHEN starts_with(name, 'ep.') THEN 'acme' END, 'order.paid', n, '1', status, status = 'pending', 1, 1,
       CASE status WHEN 'dead' THEN now() END
  FROM unnest(%s::text[]) AS name, unnest('{dead,pending}'::text[]) AS status, generate_series(1, 5) AS n
"""


@pytest.fixture(scope="module")
def server():
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries("15"), options=OPTIONS) as postgres:
        yield postgres


@pytest.fixture(scope="module", params=["da", "az", "en-u-ka-shifted"])
async def database(server, request):
    server.collation = request.param
    dsn = server.create_database(request.param[:2])
    await migrate(dsn, endpoints=True)
    async with Database(dsn, name="test", pool_size=1) as pool, connected(dsn) as connection:
        await sync_catalog(pool, POLICY, generation=0, actor="test")
        names = await column(
            connection, "SELECT outbox.add_endpoint('acme', 'http://127.0.0.1:9/' || n) FROM generate_series(1, 3) n"
        )
        await connection.execute("SET session_replication_role = replica")
        for random_name, name in zip(names, ENDPOINTS, strict=True):
            await connection.execute("UPDATE outbox.endpoint SET name = %s WHERE name = %s", [name, random_name])
        await connection.execute("INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])", [CONFIGURED])
        await connection.execute(_JOBS, [ENDPOINTS + CONFIGURED])
    return dsn


@pytest.fixture
async def pool(database):
    async with Database(database, name="test", pool_size=1) as pool:
        yield pool


@pytest.mark.parametrize(
    ("selected", "names"),
    [
        (Selection(without_endpoints=True), CONFIGURED),
        (Selection(tenant="acme"), ENDPOINTS),
        (Selection(destination="ep.*"), ENDPOINTS),
    ],
    ids=["configured", "tenant", "endpoints"],
)
async def test_cursor_pagination_lists_each_dead_letter_once(pool, connection, monkeypatch, selected, names):
    monkeypatch.setattr(listing, "BATCH_SIZE", 2)
    listed, after = [], None
    for _ in range(40):
        page = await list_jobs(pool, JobQuery(selected, status="dead"), limit=2, cursor=after)
        listed += [job.id for job in page.jobs]
        if page.cursor is None:
            break
        after = parse_cursor(page.cursor)
    query = "SELECT id FROM outbox.job WHERE status = 'dead' AND destination = ANY (%s) ORDER BY destination, id"
    assert (listed, page.cursor) == (await column(connection, query, names), None)


async def test_dead_letter_grouping_finishes_and_covers_each_configured_destination(pool, monkeypatch):
    monkeypatch.setattr(executor, "BATCH_SIZE", 2)
    found, rest = await dead_groups(pool, Selection(), limit=10, max_batches=40)
    assert (sorted(each.destination for each in found.groups), rest) == (CONFIGURED, None)


async def test_due_job_poll_finds_each_configured_destination(pool):
    *due, _ = await pool.fetch("first_due", {"known": []})
    assert sorted(row.destination for row in due) == CONFIGURED


async def test_endpoint_counts_include_the_pending_jobs_of_every_endpoint(pool):
    [row] = await pool.fetch("endpoint_counts", {"limit": 100, "cap": 100})
    assert row.pending == 5 * len(ENDPOINTS)


async def test_status_lists_each_configured_destination(installation):
    installation.configure({name: {"url": "http://127.0.0.1:9/"} for name in CONFIGURED})
    status = json.loads((await installation.command("status", "--json")).output)
    assert sorted(each["name"] for each in status["destinations"]) == CONFIGURED
