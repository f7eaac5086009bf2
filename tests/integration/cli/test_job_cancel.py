"""`relay job cancel ID` discards the job, advances its lane and records who canceled it."""

import asyncio
import json
import os
import pwd
import socket

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.errors import LaneContentionError
from relay.operator.jobs.single import Jobs
from tests.integration.cli.jobs import DEAD, DONE, RUNNING, Insert, job_statuses, record_failure
from tests.integration.cli.races import CHANGING_HOLDER, blocks_another, settle, settle_lanes
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

CANCELLABLE = {
    "pending": {},
    "dead": {**DEAD, "holds_lane": "false"},
    "scheduled": {"run_at": "now() + interval '1 h'"},
}


@pytest.mark.parametrize("kind", CANCELLABLE)
async def test_pending_scheduled_or_dead_job_can_be_canceled(
    relay: Relay, insert: Insert, connection: Connection, kind: str
) -> None:
    job = await insert(**CANCELLABLE[kind])
    result = await relay("job", "cancel", str(job))
    assert (result.code, result.err) == (0, "")
    assert result.out == f"job {job} cancelled; it was {'pending' if kind == 'scheduled' else kind}\n"
    assert await job_statuses(connection, job) == ["discarded"]


async def test_unrouted_job_can_be_canceled(relay: Relay, insert: Insert, connection: Connection) -> None:
    job = await insert(None, "order-1", topic="nobody.asked")
    assert (await relay("job", "cancel", str(job), "--dry-run")).out == (
        f"job {job} is unrouted, and would be cancelled\n"
    )
    cancelled = (await relay("job", "cancel", str(job), "--json")).json
    assert cancelled == {"id": job, "destination": None, "entity_key": "order-1", "was": "unrouted"}
    assert await job_statuses(connection, job) == ["discarded"]


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        (RUNNING, "is running: an in-flight request cannot be cancelled"),
        (DONE, "was already delivered"),
        ({"status": "'discarded'", "finished_at": "now()", "holds_lane": "false"}, "was already discarded"),
    ],
    ids=["running", "done", "discarded"],
)
async def test_cancel_rejects_a_running_or_finished_job(
    relay: Relay, insert: Insert, connection: Connection, columns: dict[str, str], message: str
) -> None:
    job = await insert(entity_key="order-1", **columns)
    before = await job_statuses(connection, job)
    result = await relay("job", "cancel", str(job))
    assert (result.code, result.out) == (5, "")
    assert f"job {job} {message}" in result.err
    assert await job_statuses(connection, job) == before
    assert await rows(connection, "SELECT FROM outbox.operation") == []


async def test_cancel_rejects_an_unknown_job_id(relay: Relay) -> None:
    result = await relay("job", "cancel", "4711")
    assert (result.code, result.err) == (5, "relay: there is no job 4711\n")


@pytest.mark.parametrize("head", [{}, {"run_at": "now() + interval '1 h'"}, {**DEAD, "holds_lane": "true"}])
async def test_canceling_the_first_job_of_an_entity_unblocks_its_next_job(
    relay: Relay, insert: Insert, connection: Connection, head: dict[str, str]
) -> None:
    first = await insert(entity_key="order-1", **head)
    second, third = [await insert(entity_key="order-1", status="'blocked'") for _ in range(2)]
    assert (await relay("job", "cancel", str(first))).code == 0
    assert await job_statuses(connection, first, second, third) == ["discarded", "pending", "blocked"]
    assert (await relay("job", "cancel", str(third))).code == 0
    assert await job_statuses(connection, first, second, third) == ["discarded", "pending", "discarded"]


async def test_cancel_records_the_actor_and_reason_and_the_job_show_command_displays_them(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(entity_key="order-1")
    await relay("job", "cancel", str(job), "--by", "ada", "--why", "order 1 was withdrawn")
    [operation] = await rows(connection, "SELECT actor, verb, job_id, destination, detail FROM outbox.operation")
    assert operation == ("ada", "cancel", job, "billing", {"was": "pending", "why": "order 1 was withdrawn"})
    shown = await relay("job", "show", str(job))
    assert shown.out.splitlines()[0].endswith(" by ada: order 1 was withdrawn")


async def test_default_actor_is_the_operating_system_user_and_hostname(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await relay("job", "cancel", str(await insert()))
    [(actor, detail)] = await rows(connection, "SELECT actor, detail FROM outbox.operation")
    assert actor == f"{pwd.getpwuid(os.getuid()).pw_name}@{socket.gethostname()}"
    assert detail == {"was": "pending"}


async def test_cancel_fails_if_another_session_has_locked_the_lane(
    relay: Relay, insert: Insert, connection: Connection, database: str
) -> None:
    head = await insert(entity_key="order-1")
    job = await insert(entity_key="order-1", status="'blocked'")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", (head,))
        result = await relay("job", "cancel", str(job))
    assert (result.code, result.out) == (5, "")
    assert result.err == f"relay: job {job} or its entity is locked by another session; try again\n"
    assert await job_statuses(connection, job) == ["blocked"]


async def test_canceling_a_job_while_its_predecessor_finishes_unblocks_the_following_job(
    relay: Relay, insert: Insert, connection: Connection, database: str
) -> None:
    """The cancel starts between the settle's two statements and waits, during which the lane's holder changes."""
    head = await insert(entity_key="order-1", **RUNNING)
    second, third = [await insert(entity_key="order-1", status="'blocked'") for _ in range(2)]
    async with await psycopg.AsyncConnection.connect(database) as settling:
        await settling.execute(*settle(head))
        cancelling = asyncio.create_task(relay("job", "cancel", str(second)))
        await eventually(lambda: blocks_another(connection, settling))
        await settling.execute(*settle_lanes())
    assert (await cancelling).code == 0
    assert await job_statuses(connection, head, second, third) == ["done", "discarded", "pending"]


async def test_cancel_fails_if_the_first_job_of_the_entity_keeps_changing(
    insert: Insert, connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(SQL, "lock_lanes", CHANGING_HOLDER)
    job = await insert(entity_key="order-1")
    async with Database(database, name="test", pool_size=1) as pool:
        with pytest.raises(LaneContentionError):
            await Jobs(pool, actor="test").cancel(job, None)
    assert await job_statuses(connection, job) == ["pending"]


async def test_canceling_a_non_blocking_dead_letter_leaves_its_lane_unchanged(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    dead = await insert("search", "order-1", **DEAD, holds_lane="false")
    await record_failure(connection, dead, "503")
    running = await insert("search", "order-1", **RUNNING)
    blocked = await insert("search", "order-1", status="'blocked'")
    assert json.loads((await relay("job", "cancel", str(dead), "--json")).out)["was"] == "dead"
    assert await job_statuses(connection, dead, running, blocked) == ["discarded", "running", "blocked"]
