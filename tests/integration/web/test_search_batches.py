"""A dashboard page scans a limited number of batches and links to the next page. The API scans until it is done."""

import html
import re

import httpx
import pytest

from relay.operator.bulk import batches
from relay.operator.jobs.search import executor, listing
from relay.web.admin import service
from tests.support.queries import Connection
from tests.support.web.dashboard import TOKENS

# The last of 20 dead letters, and the last of 20 pending jobs, have the topic `rare`.
JOBS = """
INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at)
SELECT 'billing', CASE WHEN n % 20 = 0 THEN 'rare' ELSE 'usual' END, '{}',
       CASE WHEN n <= 20 THEN 'dead' ELSE 'pending' END, n > 20, CASE WHEN n <= 20 THEN now() END
  FROM generate_series(1, 40) AS n
"""


@pytest.fixture(autouse=True)
async def jobs(connection: Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    for module, cap in ((executor, "BATCH_SIZE"), (batches, "SCAN_SIZE"), (listing, "BATCH_SIZE")):
        monkeypatch.setattr(module, cap, 4)
    monkeypatch.setattr(service, "MAX_BATCHES", 2)
    monkeypatch.setattr(service, "MAX_SMALL_BATCHES", 2)
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(JOBS.encode())


async def followed(client: httpx.AsyncClient, path: str) -> list[str]:
    """Returns the HTML of a page and of all following pages."""
    pages = [(await client.get(path)).raise_for_status().text]
    while link := re.search(r'rel="next" href="([^"]+)"', pages[-1]):
        pages.append((await client.get(html.unescape(link[1]))).raise_for_status().text)
    return pages


@pytest.mark.parametrize(
    ("path", "match"),
    [
        ("dead?topic=rare", 'href="/admin/jobs/20"'),
        ("jobs?status=pending&topic=rare", 'href="/admin/jobs/40"'),
        ("dead/groups?topic=rare", ">Discard<"),
        ("dead/discard?all=1&topic=rare", 'name="ids" value="20"'),
        ("jobs/cancel?all=1&status=pending&topic=rare", 'name="ids" value="40"'),
    ],
)
async def test_next_page_links_reach_a_match_beyond_the_scan_limit(
    admin: httpx.AsyncClient, path: str, match: str
) -> None:
    assert [match in page for page in await followed(admin, f"/admin/{path}")] == [False, False, True]


async def test_routing_preview_links_to_a_topic_beyond_the_scan_limit(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (topic, payload)"
        " SELECT CASE n WHEN 250 THEN 'rare' ELSE 'usual' END, '{}' FROM generate_series(1, 250) AS n"
    )
    assert ["topic=rare" in page for page in await followed(admin, "/admin/route")] == [False, True]


async def test_api_finds_a_match_beyond_the_dashboard_scan_limit_in_one_request(viewer: httpx.AsyncClient) -> None:
    bearer = {"Authorization": f"Bearer {TOKENS['viewer']}"}
    dead, pending, groups = [
        (await viewer.get(f"/admin/api/v1/{path}", headers=bearer)).json()
        for path in ("dead?topic=rare", "jobs?status=pending&topic=rare", "dead/groups")
    ]
    assert [job["id"] for job in dead["letters"] + pending["jobs"]] == [20, 40]
    assert [group["jobs"] for group in groups["groups"]] == [19, 1]
