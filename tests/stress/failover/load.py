"""Two replicas and a producer that keep running through a failover, and the checks on their deliveries."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support import oracle
from tests.support.installation import Installation, Replica
from tests.support.receiver import Receiver

ENTITIES = 20
SLOTS = 8
INSERT = """
INSERT INTO outbox.job (topic, destination, entity_key, idempotency_key, payload)
VALUES ('order.paid', 'shop', %s, %s, '{}')
"""


@asynccontextmanager
async def start_replicas(
    sandbox: Sandbox, folder: Path, dsn: str, receiver: Receiver
) -> AsyncIterator[Sequence[Replica]]:
    """Starts two replicas on the empty database at `dsn`, which lists both servers. Fails if a replica exits early."""
    await migrate(dsn)
    async with Installation(sandbox, folder, dsn, fresh=True) as installation:
        installation.configure(
            {"shop": {"url": receiver.url(), "max_in_flight": SLOTS}},
            replica={"lease_s": 10, "drain_s": 9, "termination_grace_s": 20},
            defaults={"deadline_s": 3},
        )
        replicas = await installation.start_two()
        yield replicas
        assert all(replica.is_alive for replica in replicas)
        assert [await replica.stop() for replica in replicas] == [0, 0]


async def produce(dsn: str, keys: Sequence[str]) -> list[str]:
    """Inserts one job per key, reconnecting after a failover. Returns the keys whose commit was acknowledged."""
    acknowledged: list[str] = []
    waiting = list(enumerate(keys))
    while waiting:
        try:
            async with await psycopg.AsyncConnection.connect(dsn, autocommit=True, connect_timeout=2) as connection:
                while waiting:
                    number, key = waiting.pop(0)
                    await connection.execute(INSERT, (f"entity-{number % ENTITIES}", key))
                    acknowledged.append(key)
        except psycopg.OperationalError:
            # The last insert may or may not have committed, so it does not count as acknowledged.
            continue
    return acknowledged


async def wait_for_delivery(receiver: Receiver, keys: Sequence[str]) -> None:
    """Waits until the receiver has responded to a request for every key."""
    wanted = set(keys)
    await receiver.wait_until(lambda arrivals: wanted <= {arrival.key for arrival in arrivals}, timeout_s=60)


def check_order_and_duplicates(receiver: Receiver) -> None:
    """Checks ordering and limits duplicates, which occur if a claim or an outcome did not reach the standby."""
    requests = oracle.from_arrivals(receiver.arrivals)
    assert oracle.find_violations(requests) == []
    assert len(oracle.duplicates(requests)) <= 2 * 2 * SLOTS * 5
