"""Commands show the delivery order of a lane in which a job has moved, and find that job by its Relay-Sequence."""

from typing import NamedTuple

import pytest

from relay.database.connection.pool import Database
from relay.engine.vacuum.unfinished_jobs import stranded_lanes
from relay.engine.vacuum.watermarks import list_unfinished
from relay.operator.jobs.results import job_results
from relay.operator.status.full_count import count_with_timeout
from relay.operator.timeline.loader import load_timelines
from tests.integration.cli.jobs import DEAD
from tests.integration.cli.running import configure
from tests.support.moves import move_jobs

HOUR_AGO = "now() - interval '1 h'"


class Lane(NamedTuple):
    """`moved` has the lower id, but waits behind the dead letter `first`."""

    moved: int
    first: int
    sequence: int


@pytest.fixture
async def lane(insert, connection):
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    moved = await insert("billing", "e", status="'blocked'", created_at=HOUR_AGO)
    first = await insert("billing", "e", **DEAD | {"finished_at": HOUR_AGO}, created_at=HOUR_AGO)
    return Lane(moved, first, *await move_jobs(connection, moved))


@pytest.fixture
async def pool(database):
    async with Database(database, name="test", pool_size=1) as pool:
        yield pool


async def test_job_show_finds_a_moved_job_by_its_sequence_and_names_the_job_ahead(relay, lane):
    shown = (await relay("job", "show", str(lane.sequence))).out
    assert shown.startswith(f"job {lane.moved} for billing:")
    assert f"job {lane.first}" in shown.splitlines()[0]
    assert ["Relay-Sequence", str(lane.sequence)] in [line.split() for line in shown.splitlines()]


async def test_request_preview_renders_the_sequence_of_a_moved_job(relay, lane, configured):
    configure(configured, "    retry:", """    requests: {order.paid: {body: {n: "{sequence}"}}}\n    retry:""")
    shown = (await relay("job", "show", str(lane.moved), "--payload", "--json")).json
    assert shown["request"]["body"] == f'{{"n":"{lane.sequence}"}}'


@pytest.mark.parametrize("command", ["job cancel", "job retry --yes", "dead show"])
async def test_command_that_needs_an_id_names_the_job_with_that_sequence(relay, lane, command):
    result = await relay(*command.split(), str(lane.sequence))
    assert (result.code != 0, f"the Relay-Sequence of job {lane.moved}" in result.out + result.err) == (True, True)


async def test_status_shows_the_first_job_in_delivery_order_as_the_holder(relay, lane):
    [shown] = (await relay("status", "--json")).json["lanes"]
    assert (shown["holder"], shown["why"], shown["behind"]) == (lane.first, "dead", 1)


async def test_moved_job_counts_as_waiting_behind_a_higher_id(pool, lane):
    counts = await pool.fetch("count_behind", {"ids": [lane.first, lane.moved], "cap": 10})
    assert dict(counts) == {lane.first: 1, lane.moved: 0}
    assert (await job_results(pool, [lane.moved], with_responses=False))[lane.moved].waiting_for == lane.first


@pytest.mark.usefixtures("lane")
async def test_blocked_job_with_the_lowest_id_does_not_make_its_lane_look_stranded(pool):
    async with pool.transaction() as transaction:
        listing = await list_unfinished(transaction, [], 0, [])
    count = await count_with_timeout(pool, None, max_jobs=100, timeout_s=60.0)
    assert (len(listing.jobs), stranded_lanes(listing.jobs), count.stranded) == (2, [], 0)


async def test_first_jobs_of_a_lane_include_jobs_beyond_the_limit_by_id(pool, lane):
    first = await pool.fetch("lane_first_jobs", {"destination": "billing", "entity_key": "e", "limit": 1})
    assert [row.id for row in first] == [lane.first]


@pytest.mark.parametrize("has_finished", [False, True])
async def test_timeline_blames_the_job_with_the_higher_id(pool, lane, connection, has_finished):
    if has_finished:
        await connection.execute(
            "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now() WHERE id = %s", [lane.first]
        )
    [timeline] = await load_timelines(pool, [lane.moved])
    assert lane.first in {wait.job_id for wait in timeline.story.waits}
