"""A replica whose machine was suspended, so that its monotonic clock has stood still."""

import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from relay.config import load
from relay.database import clock
from relay.http.sender import Sender
from relay.runtime.process import Process
from relay.runtime.replica import Replica
from relay.runtime.senders import Senders
from relay.tasks import running
from tests.conftest import Connection
from tests.support.configuration import write
from tests.support.receiver import Receiver
from tests.support.replica import SECRET
from tests.support.table import until

INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
SAMPLED_AND_SENT = "SELECT bool_and(status = 'done') AND EXISTS (SELECT FROM outbox.sample) FROM outbox.job"


async def test_the_first_signature_afterwards_has_the_present_time(
    database: str, connection: Connection, receiver: Receiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = {"url": receiver.url(), "secrets": [{"env": "SECRET"}]}
    write(tmp_path / "relay.yaml", {"database": {"dsn": database}, "destinations": {"shop": shop}})
    settings = load(tmp_path / "relay.yaml", {"SECRET": SECRET})
    process = Process(settings, settings.resolved_destinations(), Senders(Sender()))
    async with process.senders.opened(), running(Replica(process).run(), "replica"):
        await connection.execute(INSERT)
        await until(connection, SAMPLED_AND_SENT)
        monkeypatch.setattr(clock, "time", SimpleNamespace(time=time.time, monotonic=lambda: time.monotonic() - 3_600))
        await connection.execute(INSERT)
        await until(connection, SAMPLED_AND_SENT)
    assert abs(int(receiver.arrivals[1].headers["webhook-timestamp"]) - time.time()) < 300
