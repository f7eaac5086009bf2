"""Two replicas, of which one claims first."""

import signal
from collections import Counter

import pytest

from tests.support.answers import Hold
from tests.support.installation import Installation
from tests.support.receiver import Receiver
from tests.support.table import Connection, until, value

pytestmark = pytest.mark.timed

INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
DELIVERED = "SELECT bool_and(status = 'done') FROM outbox.job"
ACQUAINTED = "SELECT count(joined_at) = 2 AND min(seen_at) > max(joined_at) + interval '3 s' FROM outbox.replica"
SENDER = "SELECT split_part(locked_by, '-', 1) FROM outbox.job WHERE status = 'running'"


async def test_one_replica_delivers_nearly_all_jobs_and_the_other_takes_over_when_it_freezes(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"poll_s": 600, "idle_poll_s": 600})
    await installation.start_two()
    await until(connection, ACQUAINTED)

    async def sender() -> str:
        receiver.answer = hold = Hold()
        arrived = len(receiver.arrivals)
        await connection.execute(INSERT)
        await receiver.wait_arrived(arrived + 1)
        name = await value(connection, SENDER)
        hold.release()
        await until(connection, DELIVERED)
        return name

    [(first, jobs)] = Counter([await sender() for _ in range(60)]).most_common(1)
    assert jobs >= 50
    installation.latest[first].signal(signal.SIGSTOP)
    assert await sender() != first
