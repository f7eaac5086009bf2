"""An endpoint's resends requeue each job once and by position, wherever a batch ends among moved jobs."""

import random
from datetime import timedelta
from functools import partial

import pytest

from relay.operator.endpoints import filtered_jobs, resend_stop, resending, resending_delivered
from relay.operator.endpoints.resending_delivered import DeliveredRange, preview, resend_delivered
from tests.integration.endpoints.commands import run_text
from tests.support.endpoints.rows import DEAD, DONE, create_endpoint, deliver_pending, delivered_ago, job
from tests.support.moves import move_jobs
from tests.support.queries import column

HOUR = timedelta(hours=1)
FILTERED = {**DEAD, "status": "'discarded'", "discard_reason": "'filtered'"}
BY_POSITION = "SELECT id FROM outbox.job ORDER BY outbox.position_of(job)"
RESENDS = {
    "delivered": (DONE, partial(resend_delivered, selection=DeliveredRange(HOUR))),
    "forced": (DONE, partial(resend_delivered, selection=DeliveredRange(HOUR, force=True))),
    "dead": (DEAD, partial(resending.resend_dead, since=HOUR)),
    "filtered": (FILTERED, partial(filtered_jobs.resend_filtered, since=HOUR)),
}


@pytest.fixture
async def name(acme, monkeypatch):
    monkeypatch.setattr(resending, "MAX_JOBS", 2)
    monkeypatch.setattr(resending, "SCAN_SIZE", 3)
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", 3)
    return await create_endpoint(acme)


async def add_lane(connection, state):
    """Adds 12 jobs of one entity, most of which move. Returns their ids by position."""
    shuffle = random.Random(1)
    for count, moved in ((7, 5), (1, 0), (4, 3)):
        ids = [await job(connection, "acme", state, entity_key="e") for _ in range(count)]
        await move_jobs(connection, *shuffle.sample(ids, moved))
    return await column(connection, BY_POSITION)


@pytest.mark.parametrize("kind", RESENDS)
async def test_batches_follow_positions(acme, name, connection, kind):
    state, resend = RESENDS[kind]
    ids = await add_lane(connection, state)
    results, sent = [], []
    while not results or results[-1].cursor:
        results.append(await resend(acme, name, cursor=results[-1].cursor if results else None))
        sent += sorted(await deliver_pending(connection), key=ids.index)
    assert sent == ids
    assert (sum(each.resent for each in results), sum(each.skipped for each in results)) == (len(ids), 0)


@pytest.mark.parametrize("force", [False, True])
async def test_preview_counts_each_job_once(acme, name, connection, force):
    ids = await add_lane(connection, DONE)
    found = await preview(acme, name, DeliveredRange(HOUR, force=force))
    assert (found.selected, found.jobs) == (len(ids), len(ids))


async def test_job_that_moved_past_the_start_of_the_scan_is_selected_once(acme, name, connection):
    late = await job(connection, "acme", DONE, entity_key="e")
    for _ in range(4):
        await job(connection, "acme", delivered_ago("3 h"))
    await move_jobs(connection, late)
    assert (await preview(acme, name, DeliveredRange(HOUR))).selected == 1


async def test_dead_jobs_that_are_named_by_id_are_resent_by_position(name, connection, installation):
    ids = [await job(connection, "acme", DEAD, entity_key="e") for _ in range(2)]
    await move_jobs(connection, ids[0])
    await run_text(installation, f"endpoint resend {name} {ids[0]} {ids[1]}")
    assert await column(connection, "SELECT job_id FROM outbox.operation WHERE job_id > 0 ORDER BY id") == ids[::-1]


async def test_stop_counts_an_entity_once_despite_a_new_job_between_its_ids(acme, name, connection, monkeypatch):
    monkeypatch.setattr(resending, "MAX_JOBS", 1)
    ids = [await job(connection, "acme", state, entity_key="e") for state in (DONE, {}, DONE)]
    await move_jobs(connection, ids[1])
    await resending.resend(acme, ids[0], with_later=True)
    assert (await resend_stop.stop_all(acme, name, dry_run=True)).stopped == 2
