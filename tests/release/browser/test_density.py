"""The first screen of a job list shows enough jobs, even with long names and responses."""

import pytest
from playwright.async_api import expect

from tests.support.endpoints.fixtures import acme, database
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, create_endpoint, job, record_failure
from tests.support.web.chromium import dashboard_window
from tests.support.web.dashboard import site

__all__ = ["acme", "database"]


@pytest.mark.parametrize(("width", "height", "jobs"), [(1366, 768, 10), (390, 844, 5)])
async def test_job_list_shows_a_minimum_number_of_jobs_without_scrolling(
    chromium, database, acme, connection, width, height, jobs
):
    await create_endpoint(acme, "https://hooks.warehouse.acme.example/orders", description="Warehouse in Rotterdam")
    for number in range(jobs):
        await record_failure(
            connection, await job(connection, "acme", DEAD, entity_key=f"acme/subscription-{number:012}")
        )
    await connection.execute("UPDATE outbox.attempt SET response = repeat('ledger account is locked ', 20)::bytea")
    async with site(database, endpoints=POLICY) as served, dashboard_window(chromium, served.origin) as page:
        await page.set_viewport_size({"width": width, "height": height})
        for path in ("/admin/jobs", "/admin/dead?tenant=acme"):
            await page.goto(path)
            await expect(page.locator(".jobs tbody tr").nth(jobs - 1)).to_be_in_viewport(ratio=0.99)
