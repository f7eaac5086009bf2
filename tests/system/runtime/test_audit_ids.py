"""The relay keeps delivering when the audit log's id sequence lags behind the table's rows.

This can happen after a crash shortly after CREATE DATABASE … TEMPLATE.
"""

import pytest

from relay.database.connection.pool import Database
from relay.engine.fleet.store import FleetStore
from relay.model.served import ServedDestinations
from tests.support.configuration import named_databases
from tests.support.databases import insert, run
from tests.support.endpoints import tenants
from tests.support.endpoints.installation import enable
from tests.support.queries import until
from tests.support.receiver import Receiver, status

# Each failed INSERT consumes an id. With only a few rows, a replica's retries would soon move the sequence past them.
REWIND_SEQUENCE = """
INSERT INTO outbox.operation (actor, verb) SELECT 'me', 'ping' FROM generate_series(1, 5000);
SELECT setval('outbox.operation_id_seq', 1, false)
"""


def shop(receiver):
    return {"shop": {"url": receiver.url(), "topics": ["order.*"]}}


@pytest.fixture
async def rewound(installation, receiver: Receiver, database):
    """An installation that was synced before the audit log's sequence was rewound."""
    installation.configure(shop(receiver))
    await installation.succeed("sync")
    await run(database, REWIND_SEQUENCE)
    return installation


async def test_jobs_are_delivered_despite_a_lagging_audit_sequence(rewound, receiver: Receiver):
    rewound.configure(shop(receiver), databases=named_databases({"acme": rewound.dsn}))
    await insert(rewound.dsn)
    await rewound.start()
    await receiver.wait_for(1)


async def test_check_command_reports_a_lagging_audit_sequence_until_relay_advance_ids_is_run(rewound):
    found = await rewound.command("check")
    [line] = [each for each in found.output.splitlines() if "outbox.operation would reuse id 1," in each]
    assert (found.code, line.split()[0], line.endswith("run `relay advance-ids`")) == (1, "fault", True)
    assert (await rewound.command("advance-ids")).code == 0
    assert "outbox.operation" not in (await rewound.command("check")).output


@pytest.mark.parametrize("command", ["pause shop", "job cancel 1", "sync"])
async def test_audited_command_fails_and_suggests_relay_advance_ids(rewound, receiver: Receiver, command):
    await insert(rewound.dsn)
    rewound.configure({**shop(receiver), "search": {"url": receiver.url(), "topics": ["*"]}})
    done = await rewound.command(*command.split())
    assert (done.code, "run `relay advance-ids`" in done.error) == (5, True), done.error


async def test_replica_whose_sync_fails_suggests_relay_advance_ids_and_still_delivers(rewound, receiver: Receiver):
    both = {**shop(receiver), "search": {"url": receiver.url(), "topics": ["*"]}}
    rewound.configure(both, databases=named_databases({"acme": rewound.dsn}), registry={"generation": 1})
    replica = await rewound.start()
    assert "relay advance-ids" in (await replica.event("database_not_synced"))["why"]
    await insert(rewound.dsn)
    await receiver.wait_for(1)


async def test_response_410_pauses_the_destination_despite_a_lagging_audit_sequence(rewound, receiver: Receiver):
    receiver.responder = status(410)
    await insert(rewound.dsn)
    replica = await rewound.start()
    await replica.event("destination_paused")
    assert replica.logged("settle_postponed") == []


async def test_job_inserted_without_triggers_is_routed_despite_a_lagging_audit_sequence(
    rewound, receiver: Receiver, database
):
    job = "INSERT INTO outbox.job (topic, idempotency_key, payload) VALUES ('order.paid', 'key', '{}')"
    await run(database, f"SET session_replication_role = replica; {job}")
    await rewound.start()
    await receiver.wait_for(1)


async def test_response_410_disables_the_endpoint_despite_a_lagging_audit_sequence(
    installation, connection, receiver: Receiver, database
):
    await enable(installation)
    await tenants.add(connection, "acme", receiver.url())
    await tenants.insert(connection, "acme", 1)
    await run(database, REWIND_SEQUENCE)
    receiver.responder = status(410)
    await installation.start()
    await until(connection, "SELECT state = 'disabled' FROM outbox.endpoint")


@pytest.mark.usefixtures("rewound")
async def test_heartbeat_ends_an_expired_pause_despite_a_lagging_audit_sequence(database):
    over = "UPDATE outbox.destination SET paused_at = now() - interval '1 h', paused_until = now(), paused_why = 'test'"
    await run(database, over)
    async with Database(database, name="relay one") as connections:
        await FleetStore(connections, ServedDestinations([]), name="one").heartbeat({}, idle=False)
    assert await run(database, "SELECT paused_at FROM outbox.destination") == [(None,)]
