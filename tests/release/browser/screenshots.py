"""`make screenshots` writes docs/images/*.png."""

from playwright.async_api import Page

from tests.support.repository import ROOT
from tests.support.table import Connection
from tests.support.web.chromium import Open
from tests.support.web.seed import Seeded

IMAGES = ROOT / "docs" / "images"
# The history that fits the seeded outbox: billing has failed for nine minutes, and shipping is paused.
_OUTAGE = """
UPDATE outbox.traffic SET delivered = 60 + delivered % 30, failed = 0, backlog = 0;
UPDATE outbox.traffic
   SET delivered = 0, failed = 4, backlog = 23 - 2.4 * extract(epoch FROM now() - at) / 60
 WHERE destination = 'billing' AND at > now() - interval '9 min';
INSERT INTO outbox.traffic (step, at, destination, backlog)
SELECT 'minute', date_trunc('minute', now()) - ago * interval '1 min', 'shipping', 12 FROM generate_series(0, 8) ago;
UPDATE outbox.job SET created_at = now() - interval '9 min' WHERE status = 'blocked';
"""


async def _keep(page: Page, name: str) -> None:
    IMAGES.mkdir(parents=True, exist_ok=True)
    await page.screenshot(path=IMAGES / f"{name}.png")


async def test_the_overview_in_the_light_scheme(window: Open, connection: Connection) -> None:
    await connection.execute(_OUTAGE)
    await connection.execute(
        "INSERT INTO outbox.sample (latest, taken_at, taken_by, gauges) VALUES (true, now(), '', '[]')"
    )
    async with window() as page:
        await page.goto("/admin/")
        await page.set_viewport_size({"width": 1280, "height": 1250})
        await _keep(page, "overview-light")


async def test_a_dead_letter_in_the_dark_scheme(window: Open, seeded: Seeded) -> None:
    async with window(dark=True) as page:
        await page.goto(f"/admin/jobs/{seeded.heads[0]}")
        await page.set_viewport_size({"width": 1280, "height": 1000})
        await _keep(page, "job-dark")


async def test_the_overview_on_a_phone(window: Open, connection: Connection) -> None:
    await connection.execute(_OUTAGE)
    async with window(phone=True) as page:
        await page.goto("/admin/")
        await _keep(page, "overview-phone")
