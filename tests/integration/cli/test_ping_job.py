"""`relay ping-job`, which inserts a test job and waits for a replica to deliver it."""

import asyncio
import re

import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.running import Relay
from tests.integration.cli.shards import UNREACHABLE_DSN, Shards, _second, dsns, query, shards
from tests.support.installation import Installation
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver, status
from tests.support.waiting import eventually

__all__ = ["_second", "dsns", "shards"]  # fixtures

NOW = ("ping-job", "billing", "--wait", "0s")
JOBS = "SELECT destination, topic, payload::text FROM outbox.job"
TOKEN = "a-token-that-wakes-and-opens-nothing-else"


@pytest.mark.parametrize("done_s", [3600, 0])
async def test_job_is_delivered_by_a_replica(installation: Installation, receiver: Receiver, done_s: int) -> None:
    installation.configure({"billing": {"url": receiver.url()}}, retention={"done_s": done_s})
    await installation.start()
    done = await installation.command("ping-job", "billing")
    assert (done.code, re.sub(r"\d+", "N", done.output)) == (0, "job N was delivered to billing\n")
    assert [(each.headers["Relay-Topic"], each.body) for each in receiver.arrivals] == [("relay.ping", b"{}")]


@pytest.mark.parametrize(
    ("destination", "outcome"),
    [({"permanent_statuses": [400]}, "dead after 1 attempt"), ({"filter": {"path": "$.a", "eq": 1}}, "discarded")],
)
async def test_command_fails_when_the_job_ends_undelivered(
    installation: Installation, receiver: Receiver, destination: dict[str, object], outcome: str
) -> None:
    receiver.responder = status(400)
    installation.configure({"billing": {"url": receiver.url(), **destination}})
    await installation.start()
    done = await installation.command("ping-job", "billing", "--wait", "1h")
    assert (done.code, f"for billing is {outcome}" in done.error) == (1, True), done.error


async def test_command_fails_when_no_replica_delivers_the_job_in_time(relay: Relay) -> None:
    result = await relay(*NOW)
    assert result.code == 1
    assert re.search(r"job (\d+) for billing is pending after 0 attempts; .*`relay job show \1`", result.err)


@pytest.mark.parametrize("name", ["biling", "Bad Name"])
async def test_unknown_destination_is_rejected_without_inserting_a_job(relay: Relay, database: str, name: str) -> None:
    result = await relay("ping-job", name)
    assert (result.code, f"there is no destination {name}" in result.err, query(database, JOBS)) == (5, True, [])


async def test_job_is_inserted_in_strict_mode(several, relay: Relay) -> None:
    dsn = several("strict")["strict"]
    query(dsn, "SELECT outbox.set_strict_mode('error')")
    await relay(*NOW, RELAY_DATABASE_DSN=dsn)
    assert query(dsn, JOBS) == [("billing", "relay.ping", "{}")]


async def test_user_without_the_insert_privilege_is_told_the_missing_role(relay: Relay, database: str) -> None:
    result = await relay(*NOW, RELAY_DATABASE_DSN=make_conninfo(database, options="-c role=outbox_relay"))
    assert (result.code, "permission denied for table job" in result.err) == (3, True), result.err
    assert re.findall(r"outbox_\w+", result.err) == ["outbox_producer"]


@pytest.mark.parametrize(("chosen", "expected"), [([], "north"), (["--database", "south"], "south")])
async def test_job_is_inserted_into_the_chosen_or_first_database(
    shards: Shards, dsns: dict[str, str], chosen: list[str], expected: str
) -> None:
    shards.configure(dsns)
    result = await shards(*NOW, *chosen)
    assert [name for name, dsn in dsns.items() if query(dsn, JOBS)] == [expected]
    assert f"--database {expected}" in result.err


async def test_unreadable_database_list_is_reported(shards: Shards) -> None:
    shards.configure({}, listed=(UNREACHABLE_DSN, "SELECT name, dbname FROM tenants"))
    result = await shards(*NOW)
    assert (result.code, "there is no database; databases.listed: the list cannot be read" in result.err) == (5, True)


@pytest.mark.parametrize("status_code", [202, 401])
async def test_sleeping_database_is_woken_and_a_rejected_wake_request_only_warns(
    shards: Shards, database: str, connection: Connection, receiver: Receiver, status_code: int
) -> None:
    receiver.responder = status(status_code)
    shards.configure({"north": database}, sleep_after_s=60)
    shards.variables |= {"RELAY_WEB_WAKE_URL": receiver.url("").rstrip("/"), "RELAY_WEB_WAKE_TOKEN": TOKEN}
    # Despite `--wait 0s`, the command waits for `visit_s`.
    pinging = asyncio.create_task(shards(*NOW))
    await eventually(lambda: receiver.arrivals)
    await until(connection, "WITH delivered AS (DELETE FROM outbox.job RETURNING 1) SELECT count(*) FROM delivered")
    result = await pinging
    assert (result.code, "returned 401" in result.err) == (0, status_code == 401)
    assert {(each.path, each.headers["Authorization"]) for each in receiver.arrivals} == {
        ("/wake/north", f"Bearer {TOKEN}")
    }
