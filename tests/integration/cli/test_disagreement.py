"""`relay check` and `relay status` report replicas that have different settings for the same destination."""

import pytest

from tests.integration.cli.running import Relay
from tests.support.engine.fleets import add_mismatched_replicas
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

AGE = "UPDATE outbox.replica SET fingerprints = jsonb_set(fingerprints, '{shop,since}', '0')"


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_check_and_status_commands_group_replicas_by_their_destination_url(relay: Relay, connection: Connection):
    await relay("sync")
    await add_mismatched_replicas(connection, "billing")
    checked = await relay("check", "--json")
    [finding] = [each for each in checked.lines if each["subject"] == "replicas"]
    assert (checked.code, finding["level"]) == (0, "warning")
    for text in (finding["sentence"], (await relay("status")).out, (await relay("status", "billing")).out):
        assert "replicas have had different URLs for " in text
        assert "(here versus there)" in text
    billing, search = (each["disagreement"] for each in (await relay("status", "--json")).json["destinations"])
    assert (billing["about"], billing["groups"], search) == (["url"], [["here"], ["there"]], None)


async def test_running_replicas_with_different_urls_are_reported_once_the_mismatch_persists(
    relay: Relay, connection: Connection, installation
):
    async def published():
        # This makes both replicas send a heartbeat immediately.
        await connection.execute("NOTIFY outbox, 'resume now'")
        return await rows(connection, "SELECT count(*) FROM outbox.replica WHERE fingerprints ? 'shop'") == [(2,)]

    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('shop')")
    installation.configure({"shop": {"url": {"env": "SHOP_URL"}}})
    for name in ("one", "two"):
        installation.environment["SHOP_URL"] = f"http://127.0.0.1:9/{name}"
        await installation.start(name)
    await eventually(published)
    assert "different URLs" not in (await relay("check")).out
    await connection.execute(AGE)
    assert "shop: replicas have had different URLs" in (await relay("check")).out
