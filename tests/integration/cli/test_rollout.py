"""Routing and registration while replicas change from one configuration to another."""

import asyncio
import json
from collections import Counter
from pathlib import Path

from tests.integration.cli.running import CONFIGURATION, Relay
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

EVENT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', %s, '{}')"
LEFT = "SELECT destination, count(*) FROM outbox.job WHERE status <> 'done' GROUP BY 1 ORDER BY 1"


def configure(installation: Installation, receiver: Receiver, generation: int, *names: str) -> None:
    """Configures destinations that subscribe to every event, each with its own path."""
    each = {name: {"url": receiver.url(f"/{name}"), "topics": ["*"]} for name in names}
    # Write a new file, because running replicas would reload the existing file if it changed.
    file = Path(installation.environment["RELAY_CONFIG"]).with_name(f"{'-'.join(names)}.yaml")
    installation.environment["RELAY_CONFIG"] = str(file)
    installation.configure(each, registry={"generation": generation})


async def publish(connection: Connection, count: int) -> None:
    """Inserts `count` events, each with a different entity key."""
    for n in range(count):
        await connection.execute(EVENT, [f"order-{n}"])


async def test_renaming_a_destination_loses_no_jobs(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    """Renames `legacy` to `fresh`. Both destinations receive jobs for a while, and then `legacy` is retired."""
    configure(installation, receiver, 1, "shop", "legacy")
    assert (await installation.command("sync")).code == 0
    old = await installation.start("old")
    configure(installation, receiver, 2, "shop", "fresh")
    assert (await installation.command("sync")).code == 0
    new = await installation.start("new")
    assert old.process.poll() is None
    await publish(connection, 10)
    await receiver.wait_for(30)
    await eventually(lambda: all_delivered(connection))
    assert Counter(arrival.path for arrival in receiver.arrivals) == {"/shop": 10, "/legacy": 10, "/fresh": 10}

    # Once no replica serves `legacy`, jobs routed to it before its retirement wait, and `relay status` lists them.
    assert await old.stop() == 0
    await publish(connection, 2)
    await receiver.wait_for(34)
    assert (await installation.command("sync", "--retire", "legacy")).code == 0
    await publish(connection, 3)
    await receiver.wait_for(40)
    await eventually(lambda: undelivered_are(connection, [("legacy", 2)]))
    status = json.loads((await installation.command("status", "--json")).output)
    [listed] = [each for each in status["destinations"] if each["name"] == "legacy"]
    assert (listed["retired"], listed["due"]) == (True, 2)

    # A replica that still configures `legacy` delivers those jobs, but does not register the destination again.
    assert await new.stop() == 0
    configure(installation, receiver, 1, "shop", "legacy")
    await installation.start("old")
    await receiver.wait_for(42)
    await eventually(lambda: all_delivered(connection))
    assert [arrival.path for arrival in receiver.arrivals[40:]] == ["/legacy"] * 2
    await publish(connection, 1)
    assert await rows(connection, "SELECT destination FROM outbox.job ORDER BY id DESC LIMIT 2") == [
        ("shop",),
        ("fresh",),
    ]


async def all_delivered(connection: Connection) -> bool:
    """Returns whether every job is delivered."""
    return await undelivered_are(connection, [])


async def undelivered_are(connection: Connection, left: list[tuple[str, int]]) -> bool:
    """Returns whether `left` equals the (destination, count) pairs of the undelivered jobs."""
    return await rows(connection, LEFT) == left


def write(file: Path, destinations: str) -> None:
    """Writes a configuration with these destinations."""
    file.write_text(f"destinations:\n{destinations}")


async def test_single_sync_registers_1000_destinations(relay: Relay, connection: Connection, configured: Path) -> None:
    webhook = "  d{n}: {{url: 'http://127.0.0.1:9/', topics: [only.{n}, every.one], signed: false}}\n"
    many = "".join(webhook.format(n=n) for n in range(1000))
    write(configured, many)
    assert len((await relay("sync", "--json")).json["registered"]) == 1000
    assert (await relay("sync", "--json")).json["registered"] == []
    write(configured, many.replace("only.77,", "other.77,").replace("  d5:", "  e5:"))
    synced = (await relay("sync", "--retire", "d5", "--json")).json
    assert synced == {
        "registered": ["d77", "e5"],
        "retired": ["d5"],
        "locked": [],
        "not_configured": [],
        "left": [],
        "inherited": [],
        "catalogue": False,
        "dropped": {"d77": ["only.77"]},
        "on_dead": {},
        "kept": {},
        "waiting": [],
        "captures": [],
        "undeclared_captures": [],
        "set_aside": [],
    }
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('other.77', '{}'), ('every.one', '{}')")
    found = await rows(connection, "SELECT topic, count(*), count(DISTINCT destination) FROM outbox.job GROUP BY 1")
    assert sorted(found) == [("every.one", 1000, 1000), ("other.77", 1, 1)]


async def test_concurrent_syncs_do_not_mix_their_configurations(
    relay: Relay, connection: Connection, configured: Path, tmp_path: Path
) -> None:
    other = tmp_path / "other.yaml"
    other.write_text(
        CONFIGURATION.replace("[order.paid]", "[order.shipped]").replace("on_dead: skip", "on_dead: block")
    )
    await asyncio.gather(
        *(relay("sync", RELAY_CONFIG=str(file)) for file in (configured, other, configured, other)),
    )
    registry = await rows(connection, "SELECT topics, on_dead FROM outbox.destination ORDER BY name")
    assert registry in (
        [(["order.paid"], "block"), (["*"], "skip")],
        [(["order.shipped"], "block"), (["*"], "block")],
    )
