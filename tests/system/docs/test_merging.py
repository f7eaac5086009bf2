"""Following docs/deploy/merging-relays.md merges two running relays without duplicating or losing jobs."""

import asyncio
import shlex
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from typing import Any

import psycopg
import pytest
import yaml
from aiohttp import web

from relay.database.statements import CONSTANT_PARAMETERS, SQL
from relay.engine.fleet.fingerprints import find_disagreements
from tests.support.endpoints.installation import KEY, OTHER_KEY, SECTION
from tests.support.endpoints.tenants import add, insert, wait_for_status
from tests.support.installation import SECRET, Installation
from tests.support.markdown import snippet
from tests.support.queries import Connection, until
from tests.support.receiver import Arrival, Receiver
from tests.system.docs.inbox import Inbox

pytestmark = pytest.mark.long

PAGE = "docs/deploy/merging-relays.md"
SOUTH_SECRET = "whsec_" + "U09V" * 8
VARIABLES = {"NORTH_SECRET": SECRET, "SOUTH_SECRET": SOUTH_SECRET, "NORTH_KEY": KEY, "SOUTH_KEY": OTHER_KEY}
#: The topics of the jobs inserted into each database.
TOPICS = {"north": ["order.paid", "invoice.sent"], "south": ["order.paid", "parcel.sent", "invoice.sent"]}
GENERATIONS = {"north": 7, "south": 3}


@dataclass
class Relays:
    """The two relays in the guide's example, and the merged relay that replaces them."""

    old: dict[str, Installation]
    merged: Installation
    connections: dict[str, Connection]
    receiver: Receiver

    def page(self) -> dict[str, Any]:
        """Returns the guide's merged configuration, with its URLs pointing at the test receiver."""
        content: dict[str, Any] = yaml.safe_load(snippet(PAGE, "merged"))
        for name, destination in content["destinations"].items():
            destination["url"] = self.receiver.url(f"/{name}")
        content["endpoints"] = SECTION | content["endpoints"]
        return content

    def configure_old(self, name: str, *keys: str, **billing: object) -> None:
        content = self.page()
        destinations = content["destinations"]
        destinations["billing"] |= {"secrets": [{"env": f"{name.upper()}_SECRET"}], **billing}
        if name == "north":
            del destinations["shipping"]
        endpoints = content["endpoints"] | {"keys": [{"env": f"{each.upper()}_KEY"} for each in (name, *keys)]}
        self.old[name].configure(destinations, endpoints=endpoints, registry={"generation": GENERATIONS[name]})

    async def deploy_old(self, name: str, **billing: object) -> None:
        self.configure_old(name, **billing)
        await succeed(self.old[name], "relay migrate\nrelay sync")

    async def prepare(self, **billing: object) -> None:
        content = self.page()
        content["destinations"]["billing"] |= billing
        self.merged.configure(**content)
        await succeed(self.merged, snippet(PAGE, "prepare"))


async def succeed(installation: Installation, script: str) -> None:
    for line in script.splitlines():
        await installation.succeed(*shlex.split(line)[1:])


@pytest.fixture
async def relays(sandbox, dsns, receiver, tmp_path) -> AsyncIterator[Relays]:
    async with AsyncExitStack() as stack:
        installations = {}
        for name, dsn in (*dsns.items(), ("merged", "")):
            (tmp_path / name).mkdir()
            installations[name] = Installation(sandbox, tmp_path / name, dsn)
            installations[name].environment |= VARIABLES | {"NORTH_DSN": dsns["north"], "SOUTH_DSN": dsns["south"]}
            stack.push_async_callback(installations[name].close)
        connections = {
            name: await stack.enter_async_context(await psycopg.AsyncConnection.connect(dsn, autocommit=True))
            for name, dsn in dsns.items()
        }
        merged = installations.pop("merged")
        yield Relays(installations, merged, connections, receiver)


async def produce(connection: Connection, name: str, stop: asyncio.Event) -> int:
    """Inserts one job per topic in rounds until `stop` is set, and returns the number of rounds.

    Waits after each round until fewer than 6 jobs are unfinished.
    """
    for number in count():
        if stop.is_set():
            break
        for topic in TOPICS[name]:
            await insert(connection, "acme", number, f"{name}/{topic}", topic)
        await until(connection, "SELECT count(*) < 6 FROM outbox.job WHERE holds_lane")
    return number


async def test_merging_two_relays_under_load_neither_duplicates_nor_loses_jobs(relays: Relays, receiver, inbox: Inbox):
    inbox.secrets, inbox.first_database = [*inbox.secrets, SOUTH_SECRET], "north"
    old = {}
    for name, connection in relays.connections.items():
        await relays.deploy_old(name)
        await add(connection, "acme", receiver.url(f"/acme-{name}"), "{invoice.sent}")
        old[name] = await relays.old[name].start("old")
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        producers = {name: group.create_task(produce(each, name, stop)) for name, each in relays.connections.items()}
        await receiver.wait_until(lambda arrivals: len({each.path for each in arrivals}) == 4)

        for name, other in (("north", "south"), ("south", "north")):
            relays.configure_old(name, other)
            before, old[name] = old[name], await relays.old[name].start("restarted")
            assert await before.stop() == 0
        await relays.prepare()
        new = await relays.merged.start("new")
        for name in old:
            await new.event("database_served", database=name)
        for replica in old.values():
            assert await replica.stop() == 0
        since = len(receiver.arrivals)
        await receiver.wait_until(lambda arrivals: len({entity(each) for each in arrivals[since:]}) == 5)
        stop.set()

    for connection in relays.connections.values():
        await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
    assert inbox.applied == {
        f"{name}/{topic}": list(range(producers[name].result())) for name in TOPICS for topic in TOPICS[name]
    }
    assert set(Counter(each.key for each in receiver.arrivals).values()) == {1}
    assert {(entity(each), each.path, each.headers.get("Relay-Database")) for each in receiver.arrivals[since:]} == {
        ("north/order.paid", "/billing", "north"),
        ("north/invoice.sent", "/acme-north", None),
        ("south/order.paid", "/billing", "south"),
        ("south/parcel.sent", "/shipping", "south"),
        ("south/invoice.sent", "/acme-south", None),
    }


def entity(arrival: Arrival) -> str:
    return arrival.headers["Relay-Entity-Key"]


@pytest.mark.long
async def test_old_and_merged_replicas_report_no_config_mismatch_with_both_secrets(relays: Relays):
    await relays.deploy_old("south")
    await relays.prepare()
    await relays.old["south"].start("old")
    await relays.merged.start("new")
    south = relays.connections["south"]
    await until(south, "SELECT count(*) = 2 FROM outbox.replica WHERE fingerprints ? 'billing'")
    differing = await (await south.execute(SQL["fingerprints"], {**CONSTANT_PARAMETERS, "for_s": -60})).fetchall()
    assert ([name for name, _ in differing], find_disagreements(differing)) == (["billing"], {})


async def test_sync_command_reports_a_database_that_has_a_newer_config_generation(relays: Relays):
    for name in relays.old:
        await relays.deploy_old(name)
    relays.merged.configure(**relays.page() | {"registry": {"generation": 4}})
    done = await relays.merged.command("sync")
    assert done.code == 7
    assert "north: the registry has generation 7" in done.error


@pytest.mark.parametrize(
    ("before", "after", "effects"), [("", "", [1]), ("north", "{database}", [1]), ("", "{database}", [1, 1])]
)
async def test_job_resent_after_the_merge_is_processed_twice_only_if_its_key_changes(
    relays: Relays, receiver, inbox: Inbox, before: str, after: str, effects: list[int]
):
    async def lose_the_response(arrival: Arrival) -> web.StreamResponse:
        response = await inbox.respond(arrival)
        return response if "Relay-Database" in arrival.headers else web.Response(status=504)

    receiver.responder = lose_the_response
    north = relays.connections["north"]
    await relays.deploy_old("north", key_suffix=before, retry={"max_attempts": 1000})
    old = await relays.old["north"].start()
    job = await insert(north, None, 1)
    await receiver.wait_for(1)
    await old.stop()
    await relays.prepare(key_suffix=after)
    await relays.merged.start()
    await wait_for_status(north, job, "done")
    assert inbox.applied == {None: effects}
