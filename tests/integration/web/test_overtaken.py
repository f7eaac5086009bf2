"""The dashboard and the API send overtaken jobs only with `force`, and each button counts the jobs that it sends."""

import pytest

from relay.web.ui.submission import FORM_TOKEN
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS, form_token

# Only order-1 has a newer delivered job.
JOBS = """
INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('t', 'order-1', '1'), ('t', 'order-2', '2');
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, finished_at)
VALUES ('billing', 't', 'order-1', '3', 'done', false, now());
INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{t}')
"""
KILL = """
UPDATE outbox.job SET destination = 'billing', status = 'dead', holds_lane = false, finished_at = now() WHERE id < 3
"""
PENDING = "SELECT id FROM outbox.job WHERE status = 'pending' ORDER BY id"


@pytest.mark.parametrize(("verb", "path"), [("Route", "/admin/route"), ("Redrive", "/admin/dead/redrive?all=1")])
@pytest.mark.parametrize(("fields", "sent"), [({}, [2]), ({"force": "1"}, [1, 2])])
async def test_each_button_sends_the_number_of_jobs_that_it_shows(admin, connection, verb, path, fields, sent):
    await connection.execute(JOBS if verb == "Route" else f"{JOBS}; {KILL}")
    page = await admin.get(path)
    assert f'class="primary">{verb} 1 job<' in page.text
    assert f'name="force" value="1">{verb} 2 jobs, 1 out of order<' in page.text
    (await admin.post(path, data={FORM_TOKEN: form_token(page), "ids": "1,2", **fields})).raise_for_status()
    assert await column(connection, PENDING) == sent


async def test_api_routes_an_overtaken_job_only_with_force(dashboard, connection):
    await connection.execute(JOBS)
    async with dashboard.api_client(TOKENS["admin"]) as program:
        results = [(await program.post("/admin/api/v1/route", json=body)).json() for body in ({}, {"force": True})]
    assert [(result["routed"], result["skipped"]) for result in results] == [(1, 1), (1, 0)]
