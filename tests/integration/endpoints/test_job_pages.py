"""Endpoint jobs in the admin dashboard's job list and Find box."""

import html
import re
from collections.abc import AsyncIterator

import httpx
import pytest

from relay.endpoints.scope import TenantScope
from relay.operator.endpoints import changes
from tests.integration.endpoints.commands import run_json
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, create_endpoint, job
from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.web.dashboard import TOKENS, log_in, site


@pytest.fixture
async def admin(database: str) -> AsyncIterator[httpx.AsyncClient]:
    async with site(database, endpoints=POLICY) as found, found.browser() as browser:
        await log_in(browser, TOKENS["admin"], name="Ada")
        yield browser


def listed(page: httpx.Response) -> list[int]:
    return [int(each) for each in re.findall(r'aria-label="Select job (\d+)"', page.text)]


async def test_job_list_filters_by_discard_reasons_that_cannot_be_redriven(
    acme: TenantScope, admin: httpx.AsyncClient, installation: Installation, connection: Connection
) -> None:
    await create_endpoint(acme)
    deleted = {**DEAD, "status": "'discarded'", "discard_reason": "'endpoint deleted'"}
    ids = {"no subscriber": await job(connection, "globex"), "endpoint deleted": await job(connection, "acme", deleted)}
    for reason, job_id in ids.items():
        page = await admin.get("/admin/jobs", params={"discard_reason": reason})
        assert (listed(page), "after all" in page.text or "sends it anyway" in page.text) == ([job_id], False)
        assert f">{reason}</option>" in page.text
        assert (await run_json(installation, "job list --discard-reason", reason))["id"] == job_id


@pytest.mark.parametrize("configured", [False, True], ids=["only endpoints", "both kinds"])
async def test_dead_letter_tab_offers_only_actions_that_work_for_the_listed_jobs(
    acme: TenantScope, admin: httpx.AsyncClient, connection: Connection, *, configured: bool
) -> None:
    await create_endpoint(acme)
    ids = [await job(connection, "acme", DEAD, destination="billing")] if configured else []
    ids.append(await job(connection, "acme", DEAD))

    page = (await admin.get("/admin/jobs?status=dead")).text

    links = re.findall('href="([^"]*)">Redrive or discard', page)
    assert [listed(await admin.get(html.unescape(link))) for link in links] == [[each] for each in ids]
    assert re.findall(r"(\w+) selected<", page) == ["Redrive", "Discard", "Erase"]
    assert re.findall(r"(\w+) all<", page) == ["Erase"]


async def test_search_box_opens_an_endpoint_by_name_or_lists_its_jobs_if_it_was_deleted(
    acme: TenantScope, admin: httpx.AsyncClient, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    assert (await admin.get(f"/admin/jobs?q={name}")).headers["location"] == f"/admin/endpoints/{name}"
    job_id = await job(connection, "acme", DEAD)
    await changes.delete(acme, name)
    assert listed(await admin.get(f"/admin/jobs?q={name}", follow_redirects=True)) == [job_id]
    assert (await admin.get(f"/admin/jobs?q=ep.{'0' * 20}")).status_code == 409
