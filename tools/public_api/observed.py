"""Records the public interfaces of a running installation: a replica, a receiver, a trace collector and the CLI."""

import json
from collections.abc import Iterator
from pathlib import Path

import httpx
import psycopg

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver
from tests.support.schema.tracker import sale_capture
from tests.support.telemetry.collector import Collector
from tests.support.waiting import WAIT_TIMEOUT_S
from tools.public_api import commands, server, shapes, sql
from tools.public_api.outbox import Outbox

# The scenario always causes these log events. Other events depend on timing, so their fields are not recorded here.
_LOGGED = ("replica_started", "job_dead", "replica_stopped")
RUNNING_REPLAYS = "SELECT id FROM outbox.replay WHERE ended_at IS NULL"
_RUNNING_SNAPSHOTS = "SELECT capture FROM outbox.capture_scan WHERE kind = 'snapshot' AND finished_at IS NULL"
_SET_FAILING = "UPDATE outbox.destination SET failing = %s, failing_since = now(), failing_why = '' WHERE name = 'mail'"
# No destination subscribes to the events of the table `unwanted`, so its capture reports a problem.
TABLES = """
    CREATE TABLE public.sale (id int PRIMARY KEY, account text);
    CREATE TABLE public.spare (id int PRIMARY KEY);
    CREATE TABLE public.unwanted (id int PRIMARY KEY);
    SELECT outbox.capture('public.unwanted')
"""
_UNDELIVERED = """
    SELECT topic, status FROM outbox.job WHERE status <> 'done' AND (destination = 'ops' OR redrive)
    UNION ALL
    SELECT 'relay.entity.blocked', NULL WHERE NOT EXISTS (SELECT FROM outbox.job WHERE topic = 'relay.entity.blocked')
"""


async def collect_observed(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Runs the scenario in new databases, and returns baseline entries for everything that it observed."""
    installation = Installation(sandbox, folder, postgres.create_database("surfaces"))
    async with (
        await psycopg.AsyncConnection.connect(installation.dsn, autocommit=True) as connection,
        Receiver() as receiver,
        Collector() as collector,
    ):
        outbox = Outbox(installation, connection, receiver, folder)
        outbox.configure()
        installation.environment |= {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint, "OTEL_METRICS_EXPORTER": "none"}
        try:
            code, _, error = await outbox.relay("migrate")
            assert code == 0, error
            found = await commands.run(outbox, commands.BEFORE_SYNC)
            await outbox.fill()
            replica = await installation.start()
            await outbox.settled()
            # The replica publishes its state every 5 s. These steps do not need that state, so they run during the
            # wait.
            found |= await sql.collect_schema(connection)
            found |= await commands.configurations(outbox)
            found |= await commands.failures(outbox, postgres.create_database("surfaces_unmigrated"))
            found |= await commands.disarm(outbox, postgres.create_database("surfaces_copy"))
            found |= await commands.until_idle(outbox, postgres.create_database("surfaces_run"))
            found |= await commands.listen(outbox)
            found |= await _operate(outbox)
            await _deliver_events(outbox)
            found.add(f"exit relay run, with SIGTERM: {await replica.stop()}")
        finally:
            await installation.close()
    return {*found, *_requests(receiver), *_log(replica), *_spans(collector)}


async def _operate(outbox: Outbox) -> set[str]:
    """Runs the read-only commands and requests while the jobs are stable, then those that change the jobs."""
    address = f"http://127.0.0.1:{outbox.port}"
    async with httpx.AsyncClient(base_url=address, timeout=WAIT_TIMEOUT_S, trust_env=False) as client:
        web = server.Server(outbox, client)
        await web.published()
        found = await web.routes() | await web.access() | await web.metrics()
        found |= await web.wake()
        found |= await web.request(server.READS) | await commands.run(outbox, commands.READS)
        found |= await commands.tail(outbox)
        found |= await commands.run(outbox, commands.CHANGES) | await web.request(server.CHANGES)
        outbox.release.set()
        await outbox.wait_for(RUNNING_REPLAYS)
        outbox.configure("archive")
        await outbox.connection.execute(TABLES)
        await outbox.connection.execute(sale_capture("sales"))
        for line in commands.LAST:
            found |= await commands.run(outbox, [line])
            # The replica runs a query capture's snapshot, and later commands list the time when it finished.
            await outbox.wait_for(_RUNNING_SNAPSHOTS)
        return found | await web.request(server.LAST)


async def _deliver_events(outbox: Outbox) -> None:
    """Triggers the remaining `relay.*` events, and waits until the receiver has received all of them."""
    # Set the failing state directly, because a replica would need several heartbeats for these two changes.
    for failing in (True, False):
        await outbox.connection.execute(_SET_FAILING, (failing,))
    await outbox.wait_for(_UNDELIVERED)


def _requests(receiver: Receiver) -> Iterator[str]:
    for arrival in receiver.arrivals:
        yield from (f"header {name}" for name in arrival.headers)
        topic = arrival.headers.get("Relay-Topic", "")
        if topic.startswith("relay."):
            yield from (f"event {topic}: {entry}" for entry in shapes.describe_value(json.loads(arrival.body)))


def _log(replica: Replica) -> Iterator[str]:
    for name in _LOGGED:
        yield from (f"log {name}: field {field}" for line in replica.logged(name) for field in line)


def _spans(collector: Collector) -> Iterator[str]:
    for span in collector.spans:
        yield from (f"span {span.name.split()[0]}: {span.kind}: attribute {name}" for name in span.attributes)
        yield from (f"span resource: attribute {name}" for name in span.resource if name.startswith("service."))
