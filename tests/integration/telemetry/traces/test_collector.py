"""A failing collector does not affect deliveries."""

from tests.support.installation import Installation, Replica
from tests.support.queries import Connection
from tests.support.receiver import Receiver
from tests.support.telemetry.collector import Collector

JOBS = 300
# The span queue is so small that it overflows and drops most spans.
QUEUE = {"OTEL_BSP_MAX_QUEUE_SIZE": "32", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE": "16"}
INSERT = "INSERT INTO outbox.job (destination, topic, payload) SELECT 'shop', 't', '{}' FROM generate_series(1, %s)"


async def deliver(installation: Installation, connection: Connection, receiver: Receiver) -> Replica:
    """Starts a replica, and waits until it has delivered each job once."""
    installation.environment |= QUEUE
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute(INSERT, (JOBS,))
    replica = await installation.start()
    arrivals = await receiver.wait_for(JOBS)
    assert len({arrival.sequence for arrival in arrivals}) == JOBS
    return replica


async def test_hanging_collector_does_not_block_deliveries_or_shutdown(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    collector.hangs = True
    # This is much longer than the test timeout.
    traced.environment["OTEL_EXPORTER_OTLP_TIMEOUT"] = "600"
    replica = await deliver(traced, connection, receiver)
    # The exporter has been stuck on its first batch, yet all jobs were delivered.
    await collector.wait_until(lambda: len(collector.headers) > 0)
    assert len(collector.headers) == 1
    # If shutdown waited for the export, the test would time out.
    assert await replica.stop() == 0
    left = await connection.execute("SELECT count(*) FROM outbox.job WHERE status <> 'done'")
    assert await left.fetchone() == (0,)


async def test_repeated_trace_export_failures_are_logged_once(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    collector.status = 400
    replica = await deliver(traced, connection, receiver)
    gone = await replica.event("traces_not_exported")
    assert "400" in gone["why"]
    await collector.wait_until(lambda: len(collector.headers) > 1)
    collector.status = 200
    await connection.execute(INSERT, (1,))
    await replica.event("traces_exported_again")
    assert len(replica.logged("traces_not_exported")) == 1
    assert await replica.stop() == 0
