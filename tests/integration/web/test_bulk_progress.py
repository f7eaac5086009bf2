"""Repeating a bulk action reaches every job, however many matching jobs the action cannot change."""

import html
import re

import httpx
import pytest

from relay.web.admin import api, bulk_search, service
from tests.integration.web.pages import listed_job_ids
from tests.support.queries import Connection, column
from tests.support.web.dashboard import TOKENS
from tests.support.web.forms import form_fields
from tests.support.web.portal import text

LIMIT = 3
ADD = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, finished_at, attempts, claims,
                        run_at)
SELECT 'billing', 'a', %(entity)s::text || n, '{}', %(status)s, %(status)s = 'pending',
       CASE WHEN %(status)s <> 'pending' THEN now() END, %(attempts)s, %(attempts)s, now() + %(wait)s::interval
  FROM generate_series(1, %(jobs)s) AS n
RETURNING id
"""


@pytest.fixture(autouse=True)
async def _small_limit(connection: Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (service, api):
        monkeypatch.setattr(module, "MAX_BULK_JOBS", LIMIT)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{*}')")
    await connection.execute("SET session_replication_role = replica")


async def add(
    connection: Connection, jobs: int, status: str, *, entity: str | None = None, is_retry: bool = False
) -> list[int]:
    attempts, wait = int(is_retry or status != "pending"), "1 h" if is_retry else "0"
    values = {"jobs": jobs, "status": status, "entity": entity, "attempts": attempts, "wait": wait}
    return [job_id for (job_id,) in await (await connection.execute(ADD, values)).fetchall()]


async def add_overtaken(connection: Connection, jobs: int) -> list[int]:
    ids = await add(connection, jobs, "dead", entity="order-")
    await add(connection, jobs, "done", entity="order-")
    return ids


async def confirm(admin: httpx.AsyncClient, url: str, **button: str) -> httpx.Response:
    return (await admin.post(url, data=form_fields(await admin.get(url)) | button)).raise_for_status()


async def changed_ids(connection: Connection, verb: str) -> list[int]:
    return await column(connection, "SELECT job_id FROM outbox.operation WHERE verb = %s ORDER BY 1", verb)


@pytest.mark.parametrize(
    ("path", "status", "other_status"),
    [("jobs/cancel", "pending", "done"), ("jobs/retry", "pending", "pending"), ("jobs/erase", "done", "pending")],
)
async def test_repeating_an_action_on_a_mixed_list_changes_every_job_once(
    admin: httpx.AsyncClient, connection: Connection, path: str, status: str, other_status: str
) -> None:
    await add(connection, LIMIT, other_status)
    ids = await add(connection, LIMIT + 2, status, is_retry=status == "pending")
    await add(connection, LIMIT, other_status)
    url = f"/admin/{path}?all=1&destination=billing"
    assert "2 matching jobs remain" in text(await confirm(admin, url, why="test"))
    assert "No matching job remains" in text(await confirm(admin, url, why="test"))
    assert await changed_ids(connection, path.removeprefix("jobs/")) == ids


async def test_result_links_to_the_remaining_jobs(admin: httpx.AsyncClient, connection: Connection) -> None:
    ids = await add(connection, LIMIT + 2, "pending")
    result = await confirm(admin, "/admin/jobs/cancel?all=1&topic=a")
    [link] = re.findall(r'id="remaining"><a href="([^"]+)"', result.text)
    assert await listed_job_ids(admin, link) == ids[LIMIT:]


async def test_links_of_the_results_pass_more_erased_jobs_than_one_search_examines(
    admin: httpx.AsyncClient, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk_search, "MAX_PAGES", 2)
    ids, links = await add(connection, 4 * LIMIT + 1, "done"), ["/admin/jobs/erase?all=1"]
    while links:
        result = await confirm(admin, html.unescape(links[0]), why="request 17")
        links = re.findall(r'rel="next" href="([^"]+)"', result.text)
    assert await changed_ids(connection, "erase") == ids


async def test_redrive_all_gets_past_overtaken_jobs(admin: httpx.AsyncClient, connection: Connection) -> None:
    await add_overtaken(connection, LIMIT + 1)
    ids = await add(connection, 2, "dead")
    assert "4 jobs would be rejected" in text(await confirm(admin, "/admin/dead/redrive?all=1"))
    assert await changed_ids(connection, "redrive") == ids


async def test_forced_redrive_starts_with_the_oldest_jobs(admin: httpx.AsyncClient, connection: Connection) -> None:
    ids = await add_overtaken(connection, LIMIT + 1)
    await add(connection, 2, "dead")
    assert "3 matching jobs remain" in text(await confirm(admin, "/admin/dead/redrive?all=1", force="1"))
    assert await changed_ids(connection, "redrive") == ids[:LIMIT]


async def test_retry_now_says_how_many_jobs_remain(admin: httpx.AsyncClient, connection: Connection) -> None:
    await add(connection, LIMIT + 2, "pending", is_retry=True)
    assert "2 matching jobs remain" in text(await confirm(admin, "/admin/destinations/billing/send"))


async def test_api_gets_past_overtaken_jobs(admin: httpx.AsyncClient, connection: Connection) -> None:
    await add_overtaken(connection, LIMIT + 1)
    ids = await add(connection, LIMIT + 1, "dead")
    bearer, reports = {"Authorization": f"Bearer {TOKENS['admin']}"}, []
    for is_dry_run in (True, False, False):
        body = {"destination": "billing", "dry_run": is_dry_run}
        report = (await admin.post("/admin/api/v1/dead/redrive", json=body, headers=bearer)).json()
        reports.append((report["changed"], report["refused"], report["more"]))
    assert reports == [(LIMIT, 4, True), (LIMIT, 4, True), (1, 4, False)]
    assert await changed_ids(connection, "redrive") == ids
