"""The dashboard routes unrouted jobs in batches, one per request, and preserves per-entity ordering."""

import re

import psycopg
import pytest

from relay.operator.bulk import route
from relay.web.admin import service
from relay.web.ui.submission import FORM_TOKEN
from tests.support.queries import column
from tests.support.web.dashboard import form_token

# Jobs 1 and 5 belong to the same entity. Each request examines two jobs.
JOBS = """
INSERT INTO outbox.job (topic, entity_key, payload)
SELECT (ARRAY['first', 'other', 'other', 'other', 'last'])[n], 'order-' || n % 4, '{}' FROM generate_series(1, 5) AS n;
INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{last}')
"""
ROUTED = "SELECT job_id FROM outbox.operation WHERE verb = 'route' ORDER BY id"
SUBSCRIBE = "UPDATE outbox.destination SET topics = '{first,last}'"


@pytest.fixture(autouse=True)
async def jobs(connection, monkeypatch):
    monkeypatch.setattr(route, "_BATCH_SIZE", 2)
    monkeypatch.setattr(service, "MAX_SMALL_BATCHES", 1)
    await connection.execute(JOBS)


async def post(browser, start=""):
    """Submits the routing form. Returns the cursor for the next batch, or None if routing is finished."""
    token = form_token(await browser.get("/admin/"))
    page = (await browser.post("/admin/route", data={FORM_TOKEN: token, "start": start})).raise_for_status()
    return next(iter(re.findall(r'name="start" value="([^"]*)"', page.text)), None)


async def test_routing_stops_after_a_batch_and_returns_a_cursor_to_continue(admin, connection):
    start = await post(admin, await post(admin))
    assert await column(connection, ROUTED) == []
    assert (await post(admin, start), await column(connection, ROUTED)) == (None, [5])


async def test_routing_restarts_if_subscriptions_change_between_batches(admin, connection):
    start = await post(admin, await post(admin))
    await connection.execute(SUBSCRIBE)
    while start:
        start = await post(admin, start)
    assert await column(connection, ROUTED) == [1, 5]


@pytest.mark.long
async def test_routing_does_not_skip_past_a_locked_job(admin, connection, database):
    await connection.execute(SUBSCRIBE)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = 1 FOR UPDATE")
        start = await post(admin)
    while start:
        start = await post(admin, start)
    assert await column(connection, ROUTED) == [1, 5]
