"""A replica that resumes from a machine suspend must not send prefetched jobs that another replica has delivered."""

import asyncio
from pathlib import Path

import pytest

from relay.config import load
from relay.http.sender import Sender
from relay.runtime.process import Process
from relay.runtime.replica import Replica
from relay.runtime.senders import Senders
from relay.tasks import background_task
from tests.support.clock import jump_wall_clock
from tests.support.configuration import write
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver, accept

INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"
DELIVERED_ELSEWHERE = """
UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now(), locked_by = NULL, locked_until = NULL
 WHERE status = 'running' AND id <> ALL (%s)
RETURNING id
"""
ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job"


async def test_jobs_claimed_before_a_suspend_are_not_sent_even_after_the_clock_is_resynced(
    database: str, connection: Connection, receiver: Receiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    destinations = {"shop": {"url": receiver.url(), "max_in_flight": 1}, "other": {"url": receiver.url()}}
    groups = {"database": {"dsn": database}, "defaults": {"signed": False}, "destinations": destinations}
    write(tmp_path / "relay.yaml", groups)
    settings = load(tmp_path / "relay.yaml", {})
    process = Process(settings, settings.resolved_destinations(), Senders(Sender()))
    finished, found, compared = set[int](), asyncio.Event(), asyncio.Event()

    async def respond(arrival: Arrival):
        if not found.is_set():
            sent = [each.sequence for each in receiver.arrivals]
            finished.update(id_ for (id_,) in await rows(connection, DELIVERED_ELSEWHERE, sent))
            if finished:
                found.set()
                await compared.wait()
            else:
                await connection.execute(INSERT, ("shop", 1))
        return await accept(arrival)

    receiver.responder = respond
    await connection.execute(INSERT, ("shop", 20))
    async with process.senders.open(), background_task(Replica(process).run(), "replica"):
        await found.wait()
        jump_wall_clock(monkeypatch)
        # Claiming this job makes the replica resynchronize its clock with the database.
        await connection.execute(INSERT, ("other", 1))
        await until(connection, f"{ALL_DONE} WHERE destination = 'other'")
        compared.set()
        await connection.execute(INSERT, ("shop", 1))
        await until(connection, ALL_DONE)
    assert not finished & {each.sequence for each in receiver.arrivals}
