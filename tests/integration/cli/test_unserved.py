"""`relay check` and `relay sync` report a registered destination that no running replica serves."""

from pathlib import Path

import pytest

from tests.integration.cli.running import Relay, Result, configure
from tests.support.queries import Connection

AUDIT = "  audit: {url: 'http://127.0.0.1:9/audit', topics: ['*'], signed: false}\n"
REGISTER = "INSERT INTO outbox.destination (name, topics) VALUES (%s, '{*}')"

pytestmark = pytest.mark.usefixtures("replica")


def unserved(result: Result) -> list[tuple[str, str]]:
    return [(each["level"], each["sentence"]) for each in result.lines if each["subject"] == "served"]


async def test_check_fails_for_a_destination_left_by_a_rollback_until_it_is_retired(
    relay: Relay, connection: Connection
):
    await connection.execute(REGISTER, ["audit"])
    result = await relay("check", "--json")
    [(level, message)] = unserved(result)
    assert (result.code, level) == (1, "fault")
    await relay(*message.split("`")[-2].split()[1:])
    result = await relay("check", "--json")
    assert (result.code, unserved(result)) == (0, [])


async def test_destination_that_is_still_being_deployed_causes_only_a_warning(relay: Relay, configured: Path):
    configure(configured, more=AUDIT)
    synced = await relay("sync")
    [remark] = synced.err.splitlines()
    assert synced.code == 0
    assert "`relay sync --retire audit`" in remark
    result = await relay("check", "--json")
    [(level, message)] = unserved(result)
    assert (result.code, level, message.split()[0]) == (0, "warning", "audit")


async def test_destination_configured_only_on_other_replicas_counts_as_served(relay: Relay, connection: Connection):
    await connection.execute(REGISTER, ["audit"])
    await connection.execute("UPDATE outbox.replica SET destinations = '{audit}'")
    result = await relay("check", "--json")
    assert (result.code, unserved(result)) == (0, [])


async def test_paused_destination_without_a_replica_causes_only_a_warning(relay: Relay, connection: Connection):
    await connection.execute(REGISTER, ["audit"])
    await relay("pause", "audit")
    result = await relay("check", "--json")
    assert (result.code, [level for level, _ in unserved(result)]) == (0, ["warning"])


async def test_check_warns_if_no_replica_is_running(relay: Relay, connection: Connection):
    await connection.execute(REGISTER, ["audit"])
    await connection.execute("UPDATE outbox.replica SET seen_at = now() - interval '1 min'")
    result = await relay("check", "--json")
    [(level, message)] = unserved(result)
    assert (result.code, level) == (0, "warning")
    assert message.startswith("no replica is running")
