"""A branded portal with a sample event history, served in the caller's event loop."""

import contextlib
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path

from relay.endpoints.scope import TenantScope
from relay.model.endpoints import CatalogTopic
from relay.operator.endpoints.catalog import sync_catalog
from tests.support.endpoints.rows import (
    BLOCKING,
    DONE,
    create_endpoint,
    job,
)
from tests.support.ports import free_port
from tests.support.queries import Connection
from tests.support.topic_schemas import ORDER, load_valid
from tests.support.web.portal import ServedPortal, site

BRAND = {"name": "Parcelry", "logo_file": str(Path(__file__).with_name("logo.svg")), "accent": "#0f766e"}
TOPICS = (
    CatalogTopic("invoice.sent", "An invoice was sent.", '{"invoice": "2026-0815", "total": "19.99"}'),
    CatalogTopic("order.paid", "An order was paid.", '{"order_id": 42, "items": [{"sku": "A-7", "count": 2}]}'),
    CatalogTopic("order.shipped", "An order has left the warehouse.", None),
)
_FAILURES = """
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s,
                            response)
SELECT j.id, n, n, j.created_at + n * interval '3 min', 'r1', 'status', '422 Unprocessable Entity', 422, 0.087,
       '{"error": "unknown customer"}'
  FROM outbox.job j, generate_series(1, j.attempts) n
 WHERE j.status <> 'done'
"""


@dataclasses.dataclass
class History:
    """A portal in which `blocking`, a dead event of the tenant acme, blocks the later events of its entity."""

    site: ServedPortal
    endpoint: str
    blocking: int

    async def link(self, tenant: str = "acme") -> str:
        """Returns a new portal link for the tenant."""
        return (await self.site.sessions.create_link(tenant, label="Acme Ltd")).url


@contextlib.asynccontextmanager
async def portal_with_history(acme: TenantScope, connection: Connection) -> AsyncIterator[History]:
    """Yields a portal with sample endpoints and events. No replica runs, so nothing is sent to the endpoints."""
    await sync_catalog(acme.database, dataclasses.replace(acme.policy, topics=TOPICS), generation=0, actor="test")
    url = "https://erp.acme.example/webhooks/parcelry"
    endpoint = await create_endpoint(acme, url, description="Warehouse system", topics=["order.*"], on_dead="block")
    await create_endpoint(acme, "https://books.acme.example/in", description="Accounting", topics=["invoice.sent"])
    blocked = {"status": "'blocked'"}
    retry = {"attempts": "2", "claims": "2", "run_at": "now() + interval '270 s'"}
    ids = []
    for minutes, topic, entity, state in (
        (95, "order.paid", "order-1041", BLOCKING),
        (64, "invoice.sent", "order-1040", DONE),
        (31, "order.shipped", "order-1041", blocked),
        (12, "order.paid", "order-1057", retry),
        (7, "order.shipped", "order-1057", blocked),
        (2, "order.paid", "order-1062", DONE),
    ):
        created = {"created_at": f"now() - interval '{minutes} min'"}
        ids.append(await job(connection, "acme", state | created, topic=topic, entity_key=entity))
    await connection.execute(_FAILURES)
    port = free_port()
    schemas = load_valid({"order.paid": ORDER})
    async with site(acme, port=port, schemas=schemas, url=f"http://127.0.0.1:{port}", **BRAND) as found:
        yield History(found, endpoint, ids[0])
