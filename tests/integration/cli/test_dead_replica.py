"""The requests that real replicas send to a receiver after a redrive."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest_asyncio
from aiohttp import web

from relay.database.connection.pool import Database
from relay.local.sandbox import Sandbox
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import Insert
from tests.support import oracle
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually


@pytest_asyncio.fixture
async def installation(
    sandbox: Sandbox, tmp_path: Path, database: str, receiver: Receiver
) -> AsyncIterator[Installation]:
    """An installation with two destinations that treat 400 as permanent. An error in a replica's log fails the test."""
    installation = Installation(sandbox, tmp_path, database)
    final = {"permanent_statuses": [400], "max_in_flight": 4}
    installation.configure(
        {
            "billing": {"url": receiver.url("/billing"), **final},
            "search": {"url": receiver.url("/search"), "on_dead": "skip", **final},
        }
    )
    yield installation
    await installation.close()


def reject_first_attempt(*sequences: int) -> object:
    """Returns a handler that responds with 400 to the first attempt of these jobs, and with 204 otherwise."""
    left = set(sequences)

    async def respond(arrival: Arrival) -> web.StreamResponse:
        first = arrival.sequence in left
        left.discard(arrival.sequence)
        return web.Response(status=400 if first else 204)

    return respond


async def test_only_out_of_order_deliveries_have_the_relay_redrive_header(
    installation: Installation, receiver: Receiver, insert: Insert
) -> None:
    blocked = [await insert("billing", "order-1", key=f"b{n}") for n in range(3)]
    skipped = [await insert("search", "order-1", key=f"s{n}") for n in range(3)]
    receiver.responder = reject_first_attempt(blocked[0], skipped[0])  # type: ignore[assignment]
    replica = await installation.start()
    await replica.event("job_dead", destination="billing")
    await receiver.wait_until(lambda arrivals: sum(each.path == "/search" for each in arrivals) == 3)
    refused = await installation.command("dead", "redrive", "--all", "--yes")
    assert (refused.code, refused.output) == (5, "2 matched: 1 redriven (billing 1), 1 refused\n")
    await receiver.wait_for(7)
    forced = await installation.command("dead", "redrive", str(skipped[0]), "--yes", "--force")
    assert forced.code == 0
    arrivals = await receiver.wait_for(8)
    seen = [
        (each.sequence, each.key, each.headers["Relay-Attempt"], each.headers.get("Relay-Redrive")) for each in arrivals
    ]
    assert [each for each in seen if each[0] in blocked] == [
        (blocked[0], "b0", "1", None),
        (blocked[0], "b0", "1", None),
        (blocked[1], "b1", "1", None),
        (blocked[2], "b2", "1", None),
    ]
    assert [each for each in seen if each[0] in skipped] == [
        (skipped[0], "s0", "1", None),
        (skipped[1], "s1", "1", None),
        (skipped[2], "s2", "1", None),
        (skipped[0], "s0", "1", "true"),
    ]


async def test_concurrent_redrives_and_discards_keep_lanes_in_order(
    installation: Installation, receiver: Receiver, insert: Insert, connection: Connection, database: str
) -> None:
    """The receiver rejects every job's first attempt, so each job blocks its lane once.

    Two operators concurrently discard every seventh dead letter and redrive the rest. If a replica had to repair a
    lane, it would log an error and fail the test.
    """
    jobs = [await insert("billing", f"order-{n % 4}") for n in range(48)]
    receiver.responder = reject_first_attempt(*jobs)  # type: ignore[assignment]
    await installation.start_two()
    unfinished = "SELECT 1 FROM outbox.job WHERE status NOT IN ('done', 'discarded') LIMIT 1"

    async def operate(dead_letters: DeadLetters) -> None:
        while await rows(connection, unfinished):
            dead = [job.id for job in await dead_letters.find(Selection())]
            if discarded := tuple(job for job in dead if job % 7 == 0):
                await dead_letters.discard(Selection(ids=discarded))
            await dead_letters.redrive(Selection(destination="billing"), force=False)

    async with Database(database, name="test", pool_size=2) as pool, asyncio.timeout(60):
        await asyncio.gather(operate(DeadLetters(pool, actor="ada")), operate(DeadLetters(pool, actor="grace")))
    await eventually(lambda: _finished(connection))
    statuses = Counter(row[0] for row in await rows(connection, "SELECT status FROM outbox.job"))
    redriven = await rows(connection, "SELECT job_id, count(*) FROM outbox.operation WHERE verb = 'redrive' GROUP BY 1")
    assert statuses == Counter(done=len(redriven), discarded=48 - len(redriven))
    accepted = [each for each in oracle.from_arrivals(receiver.completed) if each.is_accepted]
    # These redriven jobs hold their lanes, so check their order like that of any other delivery.
    assert oracle.inversions(replace(each, is_redrive=False) for each in accepted) == []
    assert len({each.lane for each in accepted}) == 4


async def _finished(connection: Connection) -> bool:
    return not await rows(connection, "SELECT 1 FROM outbox.job WHERE status NOT IN ('done', 'discarded') LIMIT 1")
