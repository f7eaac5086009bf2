"""Moving a tenant as described in docs/deploy/moving-tenants.md delivers all of the tenant's jobs in order."""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import psycopg
import pytest
from aiohttp import web

from tests.support.configuration import named_databases
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, set_state, wait_for_status
from tests.support.installation import NO_EARLY_TRIES, Installation
from tests.support.markdown import snippet
from tests.support.moves import move_jobs
from tests.support.queries import Connection, rows, until, value
from tests.support.receiver import Arrival, status

pytestmark = pytest.mark.long

PAGE = "docs/deploy/moving-tenants.md"
DRAINED = "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status NOT IN ('done', 'discarded'))"
COLUMNS = "SELECT column_name FROM information_schema.columns WHERE (table_schema, table_name) = ('outbox', 'job')"
RETRYING = "SELECT attempts > 0 FROM outbox.job WHERE id = %s"


@dataclass
class Shards:
    """One relay that serves the databases north and south, with methods that run the guide's steps."""

    relay: Installation
    dsns: dict[str, str]
    connections: dict[str, Connection]
    binaries: Path
    folder: Path

    async def run(self, database: str, *blocks: str) -> None:
        async with await psycopg.AsyncConnection.connect(self.dsns[database], autocommit=True) as connection:
            for block in blocks:
                await connection.execute(snippet(PAGE, block).encode())

    async def copy(self, old: str, new: str) -> None:
        """Runs the guide's `copy` script.

        In the shell, `relay` is a stub that prints its arguments. The real command then runs in a forked process, which
        starts faster.
        """
        script = snippet(PAGE, "copy").replace("--database south", f"--database {new}")
        shell = await asyncio.create_subprocess_exec(
            *("sh", "-ec", f'exec 3>&1 >&2; relay() {{ printf "%s\\n" "$@" >&3; }}\n{script}'),
            env={"OLD": self.dsns[old], "NEW": self.dsns[new], "PATH": f"{self.binaries}:{os.environ['PATH']}"},
            cwd=self.folder,
            stdout=asyncio.subprocess.PIPE,
        )
        arguments, _ = await shell.communicate()
        assert shell.returncode == 0
        done = await self.relay.command(*arguments.decode().splitlines())
        assert done.code == 0, done.error

    async def move(self, old: str, new: str) -> None:
        await self.run(old, "choose", "take")
        await self.finish(old, new)

    async def finish(self, old: str, new: str) -> None:
        await self.copy(old, new)
        await self.run(new, "put")
        await self.run(old, "clean")

    async def drained(self) -> None:
        for connection in self.connections.values():
            await until(connection, DRAINED)


@pytest.fixture
async def shards(sandbox, postgres, dsns, receiver, tmp_path) -> AsyncIterator[Shards]:
    relay = Installation(sandbox, tmp_path, "")
    quick, slow = (
        {"max_attempts": 1000, "base_s": 0.05, "cap_s": 0.2},
        {"base_s": 3600, "cap_s": 3600, **NO_EARLY_TRIES},
    )
    await enable(
        relay,
        {"reveal": ["sequence"]},
        {
            "billing": {"url": receiver.url(), "topics": ["order.*"], "retry": quick},
            "shipping": {"url": receiver.url(), "topics": ["parcel.*"], "retry": slow, "permanent_statuses": [422]},
        },
        databases=named_databases(dsns),
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(relay.close)
        connections = {
            name: await stack.enter_async_context(await psycopg.AsyncConnection.connect(dsn, autocommit=True))
            for name, dsn in dsns.items()
        }
        # Make the target database's job ids much lower than the source database's.
        await connections["north"].execute("SELECT setval('outbox.job_id_seq', 5000000)")
        yield Shards(relay, dsns, connections, postgres.binaries, tmp_path)


async def test_switching_databases_without_moving_pending_jobs_breaks_ordering(shards, inbox):
    north, south = shards.connections.values()
    inbox.refusal = lambda event: 500 if event.database == "north" else None
    await shards.relay.start()
    await until(north, RETRYING, await insert(north, "acme", 1, "order"))
    await wait_for_status(south, await insert(south, "acme", 2, "order"), "done")
    inbox.refusal = lambda _: None
    await shards.drained()
    assert inbox.applied == {"order": [2, 1]}


async def test_retrying_and_dead_jobs_stay_ordered_when_a_tenant_moves_away_and_back(shards, inbox):
    async def write(database: str, number: int, entity: str, state: str) -> None:
        connection = shards.connections[database]
        await wait_for_status(connection, await insert(connection, "acme", number, entity, "parcel.sent"), state)

    await shards.relay.start_two()
    for entity in ("retrying", "dead"):
        await write("north", 1, entity, "done")
    inbox.refusal = lambda event: {"retrying": 500, "dead": 422}.get(event.entity_key or "")
    await insert(shards.connections["north"], "acme", 2, "retrying", "parcel.sent")
    await write("north", 2, "dead", "dead")

    for number, old, new in ((3, "north", "south"), (4, "south", "north")):
        for entity, state in (("retrying", "blocked"), ("dead", "blocked"), ("healthy", "done")):
            await write(old, number, entity, state)
        await until(shards.connections[old], "SELECT count(*) = 1 FROM outbox.job WHERE run_at > now() + '10 min'")
        await shards.move(old, new)
        assert await value(shards.connections[old], DRAINED)

    for entity, state in (("retrying", "blocked"), ("dead", "blocked"), ("healthy", "done")):
        await write("north", 5, entity, state)
    inbox.refusal = lambda _: None
    for verb in (("dead", "redrive"), ("job", "retry")):
        done = await shards.relay.command(*verb, "--database", "north", "--destination", "shipping", "--yes")
        assert done.code == 0, done.error
    await shards.drained()
    assert inbox.applied == {"retrying": [1, 2, 3, 4, 5], "dead": [1, 2, 3, 4, 5], "healthy": [3, 4, 5]}


async def test_tenant_move_waits_for_an_in_flight_job_which_fails_but_is_processed_once(shards, inbox, receiver):
    north, south = shards.connections.values()
    may_end = asyncio.Event()

    async def fail_after_the_effect(arrival: Arrival) -> web.StreamResponse:
        response = await inbox.respond(arrival)
        await may_end.wait()
        return web.Response(status=500) if arrival.headers["Relay-Database"] == "north" else response

    receiver.responder = fail_after_the_effect
    for number in (1, 2):
        await insert(north, "acme", number, "order")
    await shards.relay.start()
    await receiver.wait_arrived(1)
    await shards.run("north", "choose")
    taking = asyncio.create_task(shards.run("north", "take"))
    await until(north, "SELECT count(*) = 1 FROM moved_job")
    assert not taking.done()
    may_end.set()
    await taking
    await shards.finish("north", "south")
    await insert(south, "acme", 3, "order")
    await shards.drained()
    assert numbers(each for each in receiver.arrivals if each.status == 204) == [1, 2, 3]
    assert inbox.applied == {"order": [1, 2, 3]}


async def test_job_with_a_new_position_keeps_its_place_when_its_tenant_moves(shards):
    north, south = shards.connections.values()
    for number in (2, 1):
        await insert(north, "acme", number, "order")
    await move_jobs(north, await value(north, "SELECT min(id) FROM outbox.job"))
    await shards.move("north", "south")
    assert await rows(south, "SELECT payload ->> 'n' FROM outbox.job ORDER BY id") == [("1",), ("2",)]


async def test_tenant_backlog_moves_during_delivery_and_other_tenants_stay(shards, inbox, receiver):
    north, south = shards.connections.values()
    write = """
        INSERT INTO outbox.job (tenant, topic, entity_key, payload)
        SELECT tenant, 'order.paid', tenant || '/' || entity, json_build_object('n', n)
          FROM unnest(%s::text[]) tenant, generate_series(1, 8) entity, generate_series(%s::int, %s::int) n ORDER BY n
    """
    await north.execute(write, (["acme", "other"], 1, 40))
    # The last job of each of acme's entities is scheduled, so some jobs move however quickly the others are sent.
    postpone = "UPDATE outbox.job SET run_at = now() + %s WHERE tenant = 'acme' AND payload ->> 'n' = '40'"
    await north.execute(postpone, ("1 h",))
    requests = count()
    inbox.refusal = lambda _: None if next(requests) % 7 else 500
    await shards.relay.start_two()
    await receiver.wait_for(50)
    await shards.move("north", "south")
    await south.execute(write, (["acme"], 41, 45))
    assert (await south.execute(postpone, ("0 s",))).rowcount == 8
    await north.execute(write, (["other"], 41, 45))
    await shards.drained()
    assert inbox.applied == {
        f"{tenant}/{entity}": list(range(1, 46)) for tenant in ("acme", "other") for entity in range(1, 9)
    }
    assert await rows(south, "SELECT DISTINCT tenant FROM outbox.job") == [("acme",)]


async def test_moved_endpoint_keeps_its_secret_state_jobs_and_sequence_order(shards, inbox, receiver):
    north, south = shards.connections.values()
    name = await add(north, "acme", receiver.url("/acme"))
    await add(north, "other", receiver.url("/other"))
    await shards.relay.start()
    await wait_for_status(north, await insert(north, "acme", 1, "invoice", "invoice.sent"), "done")
    await set_state(north, "acme", name, "paused")
    await insert(north, "acme", 2, "invoice", "invoice.sent")

    await shards.move("north", "south")
    await insert(south, "acme", 3, "invoice", "invoice.sent")
    assert await rows(south, "SELECT name, state FROM outbox.endpoint") == [(name, "paused")]
    assert await rows(north, "SELECT tenant FROM outbox.endpoint") == [("other",)]
    await set_state(south, "acme", name, "active")
    await shards.drained()
    assert inbox.applied == {"invoice": [1, 2, 3]}

    receiver.responder = status(500)
    await until(south, RETRYING, await insert(south, "acme", 4, "invoice", "invoice.sent"))
    await shards.move("south", "north")
    await insert(north, "acme", 5, "invoice", "invoice.sent")
    receiver.responder = inbox.respond
    await shards.drained()
    assert inbox.applied == {"invoice": [1, 2, 3, 4, 5]}
    assert {(each.path, each.headers.get("Relay-Database")) for each in receiver.arrivals} == {("/acme", None)}


async def test_move_fails_if_the_target_has_the_same_tenant_and_undo_restores_all_jobs(shards, receiver):
    north, south = shards.connections.values()
    state = "SELECT to_jsonb(j) - 'id' FROM outbox.job j ORDER BY id"
    for connection in (north, south):
        await add(connection, "acme", receiver.url())
    await insert(north, "acme", 1, "order")
    await insert(north, "acme", 2, topic="nobody.wants")
    await north.execute(
        """INSERT INTO outbox.job (tenant, topic, body, content_type, headers, priority, run_at, expires_at)
           VALUES ('acme', 'order.paid', '\\xff', 'a/b', '{"a": "b"}', 3, now() + '1 d', now() + '2 d')"""
    )
    before = await rows(north, state)
    await shards.run("north", "choose", "take")
    await shards.copy("north", "south")
    with pytest.raises(psycopg.errors.RaiseException, match="a tenant of the same name"):
        await shards.run("south", "put")
    await shards.run("north", "put", "clean")
    assert (await rows(north, state), await rows(south, state)) == (before, [])
    assert await value(north, "SELECT count(*) FROM outbox.endpoint") == 1


async def test_timers_move_and_fire_once_in_the_new_database(shards, receiver):
    north, south = shards.connections.values()
    schedule = "SELECT outbox.schedule('order.paid', %s, now() + %s::interval, '{}', tenant => %s)"
    for timer in (("due", "0 s", "acme"), ("later", "1 d", "acme"), ("later", "1 d", "other")):
        await north.execute(schedule, timer)
    [(due_key,), _] = await rows(north, "SELECT idempotency_key FROM outbox.timer WHERE tenant = 'acme' ORDER BY name")
    await south.execute("INSERT INTO outbox.erasure (tenant, erased_at) VALUES ('acme', now())")
    await shards.move("north", "south")
    await shards.relay.start()
    [arrival] = await receiver.wait_for(1)
    assert (arrival.key, arrival.headers["Relay-Database"]) == (due_key, "south")
    left = "SELECT tenant, name FROM outbox.timer"
    assert (await rows(north, left), await rows(south, left)) == ([("other", "later")], [("acme", "later")])


async def test_tenant_can_move_into_a_database_with_an_all_tables_publication(shards):
    north, south = shards.connections.values()
    await insert(north, "acme", 1, "order")
    await south.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    try:
        await shards.move("north", "south")
    finally:
        await south.execute("DROP PUBLICATION everything")
    assert await rows(south, "SELECT tenant FROM outbox.job") == [("acme",)]


async def test_tenant_move_fails_while_a_replay_is_running(connection):
    await insert(connection, "acme")
    async with connection.transaction(force_rollback=True):
        await connection.execute(snippet(PAGE, "choose").replace("BEGIN;", "").replace("COMMIT;", "").encode())
        await connection.execute(
            """INSERT INTO outbox.replay (destination, since, until, rate_per_s, actor, collected_up_to)
               VALUES ('billing', '2000-01-01', now(), 100, 'ada', '2000-01-01')"""
        )
        with pytest.raises(psycopg.errors.RaiseException, match="a replay or a backfill is under way"):
            await connection.execute(snippet(PAGE, "take").encode())


async def test_tenant_move_copies_all_job_columns_except_order_size_lease_and_discard_fields(connection):
    [copied] = re.findall(r"INSERT INTO outbox\.job \((.*?)\)", snippet(PAGE, "put"), re.DOTALL)
    left_out = {name for (name,) in await rows(connection, COLUMNS)} - set(re.findall(r"\w+", copied))
    # The insert trigger computes uncompressed_bytes again.
    order = {"id", "relay_sequence"}
    assert left_out == {*order, "uncompressed_bytes", "locked_until", "locked_by", "discard_reason", "superseded_by"}


def test_citus_guide_creates_the_same_views_and_tables_as_the_tenant_move_guide() -> None:
    """The Citus guide replaces only step 1, and its own tests are skipped without the extension."""
    created = re.compile(r"CREATE (?:VIEW|TABLE) \w+")
    assert created.findall(snippet("docs/deploy/citus.md", "sql choose")) == created.findall(snippet(PAGE, "choose"))
