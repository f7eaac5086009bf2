"""The portal in a real replica, and in the tests' own loop with a history to look at."""

import contextlib
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, Page, expect

from relay.endpoints.scope import Scope
from relay.model.endpoints import CatalogueTopic
from relay.operator.endpoints.catalogue import sync_catalogue
from tests.support.endpoints.fixtures import (
    acme,  # noqa: F401 - fixtures
    database,  # noqa: F401 - fixtures
    installation,  # noqa: F401 - fixtures
)
from tests.support.endpoints.rows import (
    BLOCKING,
    DONE,
    added,
    job,
)
from tests.support.ports import free_port
from tests.support.table import Connection
from tests.support.web.portal import Site, site

BRAND = {"name": "Parcelry", "logo_file": str(Path(__file__).with_name("logo.svg")), "accent": "#0f766e"}
TOPICS = (
    CatalogueTopic("invoice.sent", "An invoice was sent.", '{"invoice": "2026-0815", "total": "19.99"}'),
    CatalogueTopic("order.paid", "An order was paid.", '{"order_id": 42, "items": [{"sku": "A-7", "count": 2}]}'),
    CatalogueTopic("order.shipped", "An order has left the warehouse.", None),
)
_FAILURES = """
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s,
                            response)
SELECT j.id, n, n, j.created_at + n * interval '3 min', 'r1', 'status', '422 Unprocessable Entity', 422, 0.087,
       '{"error": "unknown customer"}'
  FROM outbox.job j, generate_series(1, j.attempts) n
 WHERE j.status <> 'done'
"""

# A condition is awaited for as long as an action is.
expect.set_options(timeout=30_000)


@contextlib.asynccontextmanager
async def tab(chromium: Browser, **options: Any) -> AsyncIterator[Page]:
    """Opens a window. A script's error, or anything that the Content-Security-Policy blocks, fails the test."""
    async with await chromium.new_context(
        viewport={"width": 1280, "height": 800},
        reduced_motion="reduce",
        **options,
    ) as context:
        page, faults = await context.new_page(), []
        page.on("console", lambda said: faults.append(said.text) if said.type == "error" else None)
        page.on("pageerror", lambda error: faults.append(str(error)))
        yield page
    assert [fault for fault in faults if "the server responded with a status of 4" not in fault] == []


async def enter(page: Page, link: str) -> str:
    """Opens a link as if it were pasted. Returns the session's address."""
    await page.goto(link)
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_role("heading", name="Endpoints", exact=True).wait_for()
    await page.wait_for_load_state()
    return page.url.removesuffix("/")


@dataclasses.dataclass
class History:
    """A portal in which an event of acme holds back its entity."""

    site: Site
    endpoint: str
    blocking: int

    async def link(self, tenant: str = "acme") -> str:
        """Returns a new link."""
        return (await self.site.sessions.link(tenant, label="Acme Ltd")).url


@pytest.fixture
async def history(acme: Scope, connection: Connection) -> AsyncIterator[History]:  # noqa: F811
    """No replica runs, so nothing is sent to the endpoints."""
    await sync_catalogue(acme.database, dataclasses.replace(acme.policy, topics=TOPICS), generation=0, actor="test")
    url = "https://erp.acme.example/webhooks/parcelry"
    endpoint = await added(acme, url, description="Warehouse system", topics=["order.*"], on_dead="block")
    await added(acme, "https://books.acme.example/in", description="Accounting", topics=["invoice.sent"])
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
    async with site(acme, port=port, url=f"http://127.0.0.1:{port}", **BRAND) as found:
        yield History(found, endpoint, ids[0])
