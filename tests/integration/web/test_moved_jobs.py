"""The dashboard and the API find a moved job by its Relay-Sequence, and show it in delivery order."""

import re

import pytest

from tests.support.moves import move_jobs
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS

_ADD = """
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'billing', 't', 'e', '{}' FROM generate_series(1, 2) RETURNING id
"""


@pytest.fixture
async def lane(connection):
    """Returns the ids of a moved job and of the job that overtook it, and the moved job's Relay-Sequence."""
    moved, first = await column(connection, _ADD)
    return moved, first, *await move_jobs(connection, moved)


async def test_search_box_opens_the_job_with_a_sequence(viewer, lane):
    moved, _, sequence = lane
    page = await viewer.get(f"/admin/jobs?q={sequence}", follow_redirects=True)
    assert page.url.path == f"/admin/jobs/{moved}"
    assert re.search(rf"Relay-Sequence</dt>\s*<dd[^>]*>{sequence}<", page.text)


async def test_api_returns_the_job_with_a_sequence(viewer, lane):
    moved, _, sequence = lane
    bearer = {"Authorization": f"Bearer {TOKENS['viewer']}"}
    job = (await viewer.get(f"/admin/api/v1/jobs/{sequence}", headers=bearer)).json()["shown"]["job"]
    assert (job["id"], job["sequence"]) == (moved, sequence)


async def test_entity_page_shows_jobs_in_delivery_order(viewer, lane):
    moved, first, _ = lane
    page = (await viewer.get("/admin/entity?key=e")).text
    assert [*dict.fromkeys(map(int, re.findall(r'href="/admin/jobs/(\d+)"', page)))] == [first, moved]
