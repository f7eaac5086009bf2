"""The sequence of the audit log is behind its rows, as after a crash soon after CREATE DATABASE … TEMPLATE."""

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

# Each refused row uses an id up, so with only a few the tries of a replica would soon pass them.
TURN_BACK = """
INSERT INTO outbox.operation (actor, verb) SELECT 'me', 'ping' FROM generate_series(1, 5000);
SELECT setval('outbox.operation_id_seq', 1, false)
"""


def shop(receiver):
    return {"shop": {"url": receiver.url(), "topics": ["order.*"]}}


@pytest.fixture
async def behind(installation, receiver: Receiver, database):
    """An installation that was synced before the sequence was turned back."""
    installation.configure(shop(receiver))
    await installation.succeed("sync")
    await run(database, TURN_BACK)
    return installation


async def test_the_jobs_of_such_a_database_are_sent(behind, receiver: Receiver):
    behind.configure(shop(receiver), databases=named_databases({"acme": behind.dsn}))
    await insert(behind.dsn)
    await behind.start()
    await receiver.wait_for(1)


async def test_check_reports_it_until_the_remedy_is_applied(behind):
    found = await behind.command("check")
    [line] = [each for each in found.output.splitlines() if "outbox.operation would reuse id 1," in each]
    assert (found.code, line.split()[0], line.endswith("run `relay advance-ids`")) == (1, "fault", True)
    assert (await behind.command("advance-ids")).code == 0
    assert "outbox.operation" not in (await behind.command("check")).output


@pytest.mark.parametrize("command", ["pause shop", "job cancel 1", "sync"])
async def test_a_command_is_refused_with_the_remedy(behind, receiver: Receiver, command):
    await insert(behind.dsn)
    behind.configure({**shop(receiver), "search": {"url": receiver.url(), "topics": ["*"]}})
    done = await behind.command(*command.split())
    assert (done.code, "run `relay advance-ids`" in done.error) == (5, True), done.error


async def test_a_replica_that_cannot_sync_names_the_remedy_and_sends(behind, receiver: Receiver):
    both = {**shop(receiver), "search": {"url": receiver.url(), "topics": ["*"]}}
    behind.configure(both, databases=named_databases({"acme": behind.dsn}), registry={"generation": 1})
    replica = await behind.start()
    assert "relay advance-ids" in (await replica.event("database_not_synced"))["why"]
    await insert(behind.dsn)
    await receiver.wait_for(1)


async def test_an_outcome_that_pauses_its_destination_is_written(behind, receiver: Receiver):
    receiver.answer = status(410)
    await insert(behind.dsn)
    replica = await behind.start()
    await replica.event("destination_paused")
    assert replica.logged("settle_postponed") == []


async def test_a_job_whose_insert_did_not_route_it_is_sent(behind, receiver: Receiver, database):
    job = "INSERT INTO outbox.job (topic, idempotency_key, payload) VALUES ('order.paid', 'key', '{}')"
    await run(database, f"SET session_replication_role = replica; {job}")
    await behind.start()
    await receiver.wait_for(1)


async def test_an_outcome_that_disables_its_endpoint_is_written(installation, connection, receiver: Receiver, database):
    await enable(installation)
    await tenants.add(connection, "acme", receiver.url())
    await tenants.insert(connection, "acme", 1)
    await run(database, TURN_BACK)
    receiver.answer = status(410)
    await installation.start()
    await until(connection, "SELECT state = 'disabled' FROM outbox.endpoint")


@pytest.mark.usefixtures("behind")
async def test_a_beat_ends_a_pause_whose_time_is_over(database):
    over = "UPDATE outbox.destination SET paused_at = now() - interval '1 h', paused_until = now(), paused_why = 'test'"
    await run(database, over)
    async with Database(database, name="relay one") as connections:
        await FleetStore(connections, ServedDestinations([]), name="one").heartbeat({}, idle=False)
    assert await run(database, "SELECT paused_at FROM outbox.destination") == [(None,)]
