"""The replay preview counts a long time range in batches, but the replay covers the whole range."""

import html
import re

import pytest

from relay.operator.replay import replays
from relay.web.ui.submission import FORM_TOKEN
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS, form_token, log_in, site
from tests.support.web.forms import form_fields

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


async def test_replay_covers_the_whole_range_after_a_partial_count(browser, connection):
    page = await browser.get("/admin/replays/new?destination=billing")

    await browser.post("/admin/replays", data={FORM_TOKEN: form_token(page), "destination": "billing"})

    assert await column(connection, "SELECT until - since = interval '6 min' FROM outbox.replay") == [True]


@pytest.mark.parametrize(("button", "exact"), [({}, False), ({"force": "1"}, True)])
async def test_replay_asks_again_before_it_adds_jobs_outside_the_selection(browser, connection, button, exact):
    await connection.execute("UPDATE outbox.job SET topic = 'b' WHERE id = 1")
    page = await browser.get("/admin/replays/new?destination=billing&topic=b")

    page = await browser.post("/admin/replays", data=form_fields(page))
    assert "Your selection omits 3 later jobs" in page.text
    assert await column(connection, "SELECT id FROM outbox.replay") == []

    await browser.post("/admin/replays", data=form_fields(page) | button)
    assert await column(connection, "SELECT exact FROM outbox.replay") == [exact]


async def test_invalid_replay_form_is_shown_again(browser):
    page = await browser.get("/admin/replays/new", params={"destination": "billing", "topic": "a.*", "since": "soon"})

    assert (page.status_code, 'value="a.*"' in page.text, 'value="soon"' in page.text) == (400, True, True)


@pytest.mark.parametrize("after", ["x", "1:2026-01-01", "x:2026-01-01T00:00Z"])
async def test_replay_preview_rejects_a_malformed_cursor(browser, after):
    response = await browser.get("/admin/replays/new", params={"destination": "billing", "after": after})

    assert response.status_code == 400


@pytest.mark.parametrize("extreme", [{"since": "0001-01-01"}, {"after": f"{'9' * 400}:2222-02-02T00:00Z"}])
async def test_replay_preview_accepts_an_extreme_date_or_cursor(browser, extreme):
    response = await browser.get("/admin/replays/new", params={"destination": "billing", **extreme})

    assert response.status_code == 200


async def test_replay_accepts_an_age_in_words(browser):
    response = await browser.get("/admin/replays/new", params={"destination": "billing", "since": "1 hour"})

    assert response.status_code == 200


@pytest.fixture(params=["", "&limit=1"], ids=["partial count", "full plan"])
def preview(request):
    return f"/admin/replays/new?destination=billing{request.param}"


async def test_replay_preview_says_that_the_destination_is_paused(browser, connection, preview):
    assert "billing is paused" not in (await browser.get(preview)).text
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('billing', now(), 'x')"
    )
    assert "billing is paused, so no job is sent" in (await browser.get(preview)).text


async def test_replay_preview_offers_no_start_while_another_replay_runs(browser, preview):
    await browser.post("/admin/replays", data=form_fields(await browser.get("/admin/replays/new?destination=billing")))
    page = await browser.get(preview)
    assert ("Replay 1 of billing is in progress" in page.text, form_fields(page)) == (True, {})


async def test_replay_preview_says_that_jobs_delivered_meanwhile_are_added(browser, preview):
    assert "in the meantime are added" in (await browser.get(preview)).text
