"""The retry button of a failed job that is already due, on the job page and the entity timeline."""

import re

import httpx
import pytest

from tests.support.queries import Connection
from tests.support.web.incident import record_incident

PAGES = ("/admin/jobs/3", "/admin/entity?key=order-42")
BUTTON = ("/admin/destinations/billing/send", "Retry billing now")


@pytest.fixture(autouse=True)
async def _due_job(connection: Connection) -> None:
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.job SET run_at = now(), planned_at = NULL WHERE id = 3")


async def retry_buttons(browser: httpx.AsyncClient) -> list[tuple[str, str]]:
    pages = [(await browser.get(path)).raise_for_status().text for path in PAGES]
    return re.findall(r'href="([^"]+)"[^>]*>(Retry [^<]*now)<', "".join(pages))


async def test_due_job_offers_only_admins_to_retry_its_destination(admin, viewer):
    assert (await retry_buttons(admin), await retry_buttons(viewer)) == ([BUTTON, BUTTON], [])


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE outbox.destination SET paused_at = now(), paused_why = 'audit'",
        "DELETE FROM outbox.destination WHERE name = 'billing'",
        "UPDATE outbox.job SET attempts = 0, run_at = now() + interval '1 h' WHERE id = 3",
    ],
    ids=["paused", "unregistered", "scheduled"],
)
async def test_job_has_no_retry_button_if_retrying_would_not_send_it(admin, connection, change):
    await connection.execute(change)
    assert await retry_buttons(admin) == []
