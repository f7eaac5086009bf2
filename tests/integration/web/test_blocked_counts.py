"""Dashboard pages agree on the number of jobs blocked behind an entity's first job."""

import re

import pytest

from relay.operator.bulk.dead_letters import BEHIND_CAP
from tests.support.web.incident import record_incident

pytestmark = pytest.mark.usefixtures("_replica_heartbeats")

_MORE = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, run_at)
SELECT 'billing', 'order.review', 'order-42', '{}', now() + interval '1 h' FROM generate_series(1, %s)
"""
_CHANGES = {
    "as it is": ("SELECT", 2),
    "a scheduled job follows": (_MORE % 1, 3),
    "its destination is paused": ("UPDATE outbox.destination SET paused_at = '2000-01-01', paused_why = 'audit'", 2),
    "a later job was cancelled": (
        "UPDATE outbox.job SET status = 'discarded', holds_lane = false, finished_at = now() WHERE id = 6",
        1,
    ),
    "a late commit has a lower id than the running job": (
        """
        UPDATE outbox.job SET status = 'running', locked_by = 'relay-0 1', locked_until = now() + interval '1 h',
                              claims = claims + 1, attempts = attempts + 1
         WHERE id = 3;
        UPDATE outbox.job SET status = 'pending', holds_lane = true, finished_at = NULL, locked_by = NULL WHERE id = 1
        """,
        3,
    ),
}


async def blocked_counts(browser):
    """Returns the blocked job count from the overview, the failed job's page and the entity's page."""
    pages = {
        "/": r'data-label="Blocked jobs"[^>]*><div>([\d+]+)<',
        "/jobs/3": r">([\d+]+) later jobs?</a>",
        "/entity?key=order-42": r"Blocking ([\d+]+) later job",
    }
    return [re.findall(pattern, (await browser.get(f"/admin{path}")).text) for path, pattern in pages.items()]


@pytest.mark.parametrize(("change", "behind"), _CHANGES.values(), ids=_CHANGES)
async def test_overview_job_and_entity_pages_show_the_same_blocked_count(viewer, connection, change, behind):
    await record_incident(connection, repaired=False)
    await connection.execute(change)
    assert await blocked_counts(viewer) == [[str(behind)]] * 3


async def test_capped_blocked_count_is_shown_with_a_plus_sign(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute(_MORE, (BEHIND_CAP,))
    assert await blocked_counts(viewer) == [[str(BEHIND_CAP + 2)], [f"{BEHIND_CAP}+"], [f"{BEHIND_CAP}+"]]
