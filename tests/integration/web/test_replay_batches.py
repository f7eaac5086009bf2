"""The replay preview counts a long time range in batches, but the replay covers the whole range."""

import html
import re

import pytest

from relay.operator.replay import replays
from relay.web.admin.guard import FORM_TOKEN
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS, form_token, log_in, site

JOBS = """
INSERT INTO outbox.job (destination, entity_key, topic, payload, status, holds_lane, finished_at)
SELECT 'billing', 'order-' || n / 5, 'a', '{}', 'done', false, now() - n * interval '1 min' FROM generate_series(1, 7) n
"""


@pytest.fixture
async def browser(database, connection, monkeypatch):
    monkeypatch.setattr(replays, "_BATCH_SIZE", 2)
    monkeypatch.setattr(replays, "MAX_COUNT_BATCHES", 1)
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(JOBS)
    async with site(database) as served, served.browser() as found:
        await log_in(found, TOKENS["admin"])
        yield found


@pytest.mark.parametrize(
    ("query", "titles"),
    [("", ["at least 2", "at least 4", "at least 6", "7"]), ("&limit=3", ["at least 2", "3"])],
)
async def test_replay_preview_accumulates_the_job_count_across_pages(browser, query, titles):
    path, shown = f"/admin/replays/new?destination=billing{query}", []
    while path:
        page = (await browser.get(path)).text
        shown += re.findall(r"<h1>Send (.*) jobs to billing", page)
        path = "".join(map(html.unescape, re.findall(r'rel="next" href="([^"]+)"', page)))

    assert shown == titles


@pytest.mark.parametrize(("most_of_one", "status", "replayed"), [(4, 303, [True]), (3, 200, [])])
async def test_replay_covers_the_whole_range_unless_an_entity_exceeds_the_job_limit(
    browser, connection, monkeypatch, most_of_one, status, replayed
):
    monkeypatch.setattr(replays, "MAX_JOBS_PER_ENTITY", most_of_one)
    page = await browser.get("/admin/replays/new?destination=billing")

    fields = {FORM_TOKEN: form_token(page), "destination": "billing", "in_parts": "1"}
    response = await browser.post("/admin/replays", data=fields)

    assert (response.status_code, "rejected: entity order-0" in response.text) == (status, not replayed)
    assert await column(connection, "SELECT until - since = interval '6 min' FROM outbox.replay") == replayed


@pytest.mark.parametrize("after", ["x", "1:2026-01-01", "x:2026-01-01T00:00Z"])
async def test_replay_preview_rejects_a_malformed_cursor(browser, after):
    response = await browser.get("/admin/replays/new", params={"destination": "billing", "after": after})

    assert response.status_code == 400


@pytest.mark.parametrize("extreme", [{"since": "0001-01-01"}, {"after": f"{'9' * 400}:2222-02-02T00:00Z"}])
async def test_replay_preview_accepts_an_extreme_date_or_cursor(browser, extreme):
    response = await browser.get("/admin/replays/new", params={"destination": "billing", **extreme})

    assert response.status_code == 200
