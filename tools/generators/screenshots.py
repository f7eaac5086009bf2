"""Writes docs/images/*.png: screenshots of the dashboard and the portal, taken with this machine's Chromium."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial

from playwright.async_api import Browser, async_playwright

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.endpoints.scope import TenantScope
from relay.local.sandbox import Sandbox
from relay.model.destination import Destination
from tests.support.databases import connected
from tests.support.endpoints.policy import POLICY
from tests.support.heartbeats import keep_replicas_alive
from tests.support.postgres import Postgres
from tests.support.repository import ROOT
from tests.support.web.chromium import dashboard_window, enter_portal, launch_chromium, portal_window
from tests.support.web.dashboard import site
from tests.support.web.incident import record_incident
from tests.support.web.portal_history import portal_with_history
from tests.support.web.seed import Seeded, record_traffic, seed

IMAGES = ROOT / "docs" / "images"
# Traffic history that matches the seeded outbox: billing has been failing for nine minutes, and shipping is paused.
_OUTAGE = """
UPDATE outbox.traffic SET delivered = 60 + delivered % 30, failed = 0, backlog = 0;
UPDATE outbox.traffic
   SET delivered = 0, failed = 4, backlog = 23 - 2.4 * extract(epoch FROM now() - at) / 60
 WHERE destination = 'billing' AND at > now() - interval '9 min';
INSERT INTO outbox.traffic (step, at, destination, backlog)
SELECT 'minute', date_trunc('minute', now()) - ago * interval '1 min', 'shipping', 12 FROM generate_series(0, 8) ago;
UPDATE outbox.job SET created_at = now() - interval '9 min' WHERE status = 'blocked';
"""
# The test data has its own entity keys. The pictures show the spelling that the manual uses.
_MANUAL_KEYS = """
UPDATE outbox.job SET entity_key = replace(entity_key, 'order-', 'orders:');
UPDATE outbox.timer SET entity_key = replace(entity_key, 'order-', 'orders:'),
                        name = replace(name, 'order-', 'orders:');
"""
_SAMPLE = "INSERT INTO outbox.sample (latest, taken_at, taken_by, gauges) VALUES (true, now(), '', '[]')"


@contextlib.asynccontextmanager
async def _dashboard(dsn: str, *statements: str) -> AsyncIterator[tuple[str, Seeded]]:
    """Seeds an empty database, runs `statements` on it, and yields the dashboard's origin and the seeded jobs."""
    await migrate(dsn)
    async with connected(dsn) as connection, keep_replicas_alive(dsn):
        seeded = await seed(connection)
        await record_traffic(connection)
        for statement in (_MANUAL_KEYS, *statements):
            await connection.execute(statement.encode())
        async with site(dsn) as dashboard:
            yield dashboard.origin, seeded


async def _overview(chromium: Browser, dsn: str) -> bytes:
    async with _dashboard(dsn, _OUTAGE, _SAMPLE) as (origin, _), dashboard_window(chromium, origin) as page:
        await page.goto("/admin/")
        await page.set_viewport_size({"width": 1280, "height": 1250})
        return await page.screenshot()


async def _overview_on_a_phone(chromium: Browser, dsn: str) -> bytes:
    async with _dashboard(dsn, _OUTAGE) as (origin, _), dashboard_window(chromium, origin, phone=True) as page:
        await page.goto("/admin/")
        return await page.screenshot()


async def _incident(path: str, height: int, chromium: Browser, dsn: str, *, dark: bool = False) -> bytes:
    await migrate(dsn)
    async with (
        connected(dsn) as connection,
        keep_replicas_alive(dsn),
        site(dsn) as dashboard,
        dashboard_window(chromium, dashboard.origin, dark=dark) as page,
    ):
        dashboard.destinations["billing"] = Destination("billing", "https://billing.example/orders")
        await record_incident(connection, repaired=False, others=30)
        await connection.execute(_MANUAL_KEYS)
        await record_traffic(connection)
        await connection.execute(
            "UPDATE outbox.traffic SET delivered = 1, failed = 48 WHERE at > now() - interval '6 min'"
        )
        await page.goto(path)
        await page.set_viewport_size({"width": 1280, "height": height})
        return await page.screenshot()


async def _entity(chromium: Browser, dsn: str) -> bytes:
    await migrate(dsn)
    async with (
        connected(dsn) as connection,
        site(dsn) as dashboard,
        dashboard_window(chromium, dashboard.origin) as page,
    ):
        await record_incident(connection, repaired=True)
        await connection.execute(_MANUAL_KEYS)
        await page.goto("/admin/entity?key=orders:42")
        picture = await page.get_by_role("figure", name="Timeline").bounding_box()
        assert picture is not None
        await page.set_viewport_size({"width": 1280, "height": round(picture["y"] + picture["height"]) + 20})
        return await page.screenshot()


async def _endpoint(chromium: Browser, dsn: str) -> bytes:
    await migrate(dsn, endpoints=True)
    async with (
        connected(dsn) as connection,
        Database(dsn, name="screenshots") as database,
        portal_with_history(TenantScope(database, POLICY, "acme", "Ada"), connection) as history,
        portal_window(chromium) as page,
    ):
        await connection.execute(_MANUAL_KEYS)
        home = await enter_portal(page, await history.link())
        await page.goto(f"{home}/endpoints/{history.endpoint}")
        return await page.screenshot(full_page=True)


PICTURES = {
    "entity": _entity,
    "overview-light": _overview,
    "overview-phone": _overview_on_a_phone,
    "job-dark": partial(_incident, "/admin/jobs/3", 640, dark=True),
    "destination": partial(_incident, "/admin/destinations/billing", 782),
    "portal": _endpoint,
}


async def _take_all(postgres: Postgres) -> dict[str, bytes]:
    async with async_playwright() as playwright, launch_chromium(playwright.chromium) as chromium:
        return {
            name: await take(chromium, postgres.create_database(name.replace("-", "_")))
            for name, take in PICTURES.items()
        }


def main() -> None:
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        taken = asyncio.run(_take_all(postgres))
    for name, picture in taken.items():
        (IMAGES / f"{name}.png").write_bytes(picture)
        print(f"wrote docs/images/{name}.png")
