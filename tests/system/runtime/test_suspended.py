"""Signature timestamps after a machine suspend, during which the monotonic clock does not advance."""

import time
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from relay.config import load
from relay.database import clock
from relay.http.sender import Sender
from relay.runtime.process import Process
from relay.runtime.replica import Replica
from relay.runtime.senders import Senders
from relay.tasks import background_task
from tests.support.configuration import write
from tests.support.installation import SECRET
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver, accept

INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
INSERT_ORDERED = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', 'shop', 'e', '{}' FROM generate_series(1, 2)
"""
SAMPLED_AND_SENT = "SELECT bool_and(status = 'done') AND EXISTS (SELECT FROM outbox.sample) FROM outbox.job"


@pytest.fixture
async def replica(database: str, receiver: Receiver, tmp_path: Path) -> AsyncIterator[Replica]:
    shop = {"url": receiver.url(), "secrets": [{"env": "SECRET"}]}
    write(tmp_path / "relay.yaml", {"database": {"dsn": database}, "destinations": {"shop": shop}})
    settings = load(tmp_path / "relay.yaml", {"SECRET": SECRET})
    process = Process(settings, settings.resolved_destinations(), Senders(Sender()))
    async with process.senders.open():
        yield Replica(process)


def suspend_for_an_hour(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "time", SimpleNamespace(time=time.time, monotonic=lambda: time.monotonic() - 3_600))


def age_s(arrival: Arrival) -> float:
    return abs(time.time() - int(arrival.headers["webhook-timestamp"]))


async def test_first_signature_after_a_suspend_has_the_current_time(
    replica: Replica, connection: Connection, receiver: Receiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with background_task(replica.run(), "replica"):
        await connection.execute(INSERT)
        await until(connection, SAMPLED_AND_SENT)
        suspend_for_an_hour(monkeypatch)
        await connection.execute(INSERT)
        await until(connection, SAMPLED_AND_SENT)
    assert age_s(receiver.arrivals[1]) < 300


async def test_entitys_next_job_after_a_suspend_is_signed_with_the_current_time_in_one_attempt(
    replica: Replica, connection: Connection, receiver: Receiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Settling a job starts the entity's next job directly, without a separate claim."""

    async def suspend_and_accept(arrival: Arrival):
        suspend_for_an_hour(monkeypatch)
        return await accept(arrival)

    async with background_task(replica.run(), "replica"):
        await connection.execute(INSERT)
        await until(connection, SAMPLED_AND_SENT)
        receiver.responder = suspend_and_accept
        await connection.execute(INSERT_ORDERED)
        await until(connection, SAMPLED_AND_SENT)
    assert age_s(receiver.arrivals[2]) < 300
    assert await rows(connection, "SELECT attempts FROM outbox.job") == [(1,)] * 3
