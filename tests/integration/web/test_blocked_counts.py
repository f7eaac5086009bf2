"""Every page has the same number of jobs behind the job that is first in line."""

import re

import pytest

from relay.operator.bulk.dead_letters import BEHIND_CAP
from tests.support.web.incident import record_incident

pytestmark = pytest.mark.usefixtures("_beats")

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


async def numbers(browser):
    """Returns the number on the overview, on the page of the failed payment and on that of its entity."""
    pages = {
        "/": r'data-label="Blocking"[^>]*><div>([\d+]+)<',
        "/jobs/3": r">([\d+]+) later jobs?</a>",
        "/entity?key=order-42": r"Blocking ([\d+]+) later job",
    }
    return [re.findall(pattern, (await browser.get(f"/admin{path}")).text) for path, pattern in pages.items()]


@pytest.mark.parametrize(("change", "behind"), _CHANGES.values(), ids=_CHANGES)
async def test_the_pages_agree(viewer, connection, change, behind):
    await record_incident(connection, repaired=False)
    await connection.execute(change)
    assert await numbers(viewer) == [[str(behind)]] * 3


async def test_a_count_that_has_stopped_says_so(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute(_MORE, (BEHIND_CAP,))
    assert await numbers(viewer) == [[str(BEHIND_CAP + 2)], [f"{BEHIND_CAP}+"], [f"{BEHIND_CAP}+"]]
