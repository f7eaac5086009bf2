"""Counts the buffers that each page of the portal reads, for a tenant with a long history among many others."""

import contextlib
from collections.abc import AsyncIterator

import psycopg

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.endpoints.scope import TenantScope
from relay.operator.endpoints.catalog import sync_catalog
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import create_endpoint
from tests.support.web.portal import ServedPortal, event, site

MAX_BUFFERS = 20_000
_SEARCHES = (
    *("key=none", "entity=none", "topic=invoice.sent", "since=1d", "until=2020-01-01"),
    *("status=not+sent", "status=failed", "status=waiting", "status=held+back"),
)

_ENDPOINTS = """
INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin)
SELECT 'ep.' || lpad(n::text, 20, '0'), 'tenant-' || n, 1, '{*}', '' FROM generate_series(1, %(endpoints)s) n
    ON CONFLICT DO NOTHING
"""
# One in `every` jobs belongs to acme. Two thirds of those are dead, so that even a short history fills every batch of a
# scan.
_JOBS = """
INSERT INTO outbox.job (tenant, destination, entity_key, topic, payload, status, finished_at, holds_lane,
                        attempts, claims)
SELECT CASE WHEN j.own THEN 'acme' ELSE 'tenant-' || j.other END,
       CASE WHEN j.own THEN %(name)s ELSE 'ep.' || lpad(j.other::text, 20, '0') END,
       'order-' || n, 'order.paid', '{}', s.status, CASE WHEN s.status <> 'pending' THEN now() END,
       s.status = 'pending', 1, 1
  FROM generate_series(%(first)s::integer, %(last)s::integer) n,
       LATERAL (SELECT n %% %(every)s = 0 AS own, n %% %(endpoints)s + 1 AS other) j,
       LATERAL (SELECT CASE WHEN n / %(every)s %% 6 = 0 THEN 'pending'
                            WHEN n / %(every)s %% 6 = 1 OR NOT j.own THEN 'done' ELSE 'dead' END AS status) s
"""
_NEWEST = "SELECT max(id) FROM outbox.job WHERE tenant = 'acme'"
_READ = """
SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0))::bigint
  FROM pg_statio_user_tables WHERE schemaname = 'outbox'
"""


class Meter:
    """Measures the buffer reads of a one-connection portal in an otherwise idle database. Needs PostgreSQL 15+."""

    def __init__(self, dsn: str, scope: TenantScope, portal: ServedPortal, endpoint: str) -> None:
        self._dsn, self._scope, self._portal, self._endpoint = dsn, scope, portal, endpoint
        self._jobs = 0
        self._newest = 0

    async def grow(self, *, endpoints: int, jobs: int, every: int) -> None:
        """Adds endpoints and jobs until the database has the given totals."""
        sizes = {"endpoints": endpoints, "every": every, "first": self._jobs + 1, "last": jobs, "name": self._endpoint}
        async with await psycopg.AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            await connection.execute("SET session_replication_role = replica")
            for statement in (_ENDPOINTS, _JOBS):
                await connection.execute(statement.encode(), sizes)
            await connection.execute("ANALYZE")
            [(self._newest,)] = await (await connection.execute(_NEWEST)).fetchall()
            await connection.execute("SELECT pg_stat_force_next_flush()")
        self._jobs = jobs

    async def pages(self) -> dict[str, int]:
        """Returns the buffer count of every page, of searches with few matches, and of the scan for a resend."""
        customer, found = await self._portal.enter(), {}
        paths = [page.path for page in self._portal.portal.pages if page.method == "GET"]
        for each in [*paths, *(f"/events?{query}" for query in _SEARCHES), "POST /endpoints/{endpoint}/resend"]:
            path = each.replace("/events/{event}", event(self._newest)).format(endpoint=self._endpoint)
            before = await self._buffers()
            if path.startswith("POST "):
                response = await customer.post(path.removeprefix("POST "), {"since": "2999-01-01"})
            else:
                response = await customer.get(path)
            assert response.status_code == 200, response.text
            found[each] = await self._buffers() - before
        return found

    async def _buffers(self) -> int:
        """Returns the total buffer count, after forcing the portal's session to flush its pending statistics."""
        async with self._scope.database._connection() as connection:
            await connection.execute("SELECT pg_stat_force_next_flush()")
            [(buffers,)] = await (await connection.execute(_READ.encode())).fetchall()
        return int(buffers)


@contextlib.asynccontextmanager
async def meter(dsn: str) -> AsyncIterator[Meter]:
    """Yields a `Meter` on an empty or migrated database.

    The tenant acme has the maximum number of endpoints, and all of its jobs go to the first endpoint.
    """
    await migrate(dsn, endpoints=True)
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        for table in ("job", "endpoint"):  # autovacuum's reads would be counted too
            await connection.execute(f"ALTER TABLE outbox.{table} SET (autovacuum_enabled = off)".encode())
    async with Database(dsn, name="test", pool_size=1) as database:
        await sync_catalog(database, POLICY, generation=0, actor="test")
        scope = TenantScope(database, POLICY, "acme", "Ada")
        names = [await create_endpoint(scope) for _ in range(POLICY.max_per_tenant)]
        async with site(scope) as portal:
            yield Meter(dsn, scope, portal, names[0])
