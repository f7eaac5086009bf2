"""The portal with multiple databases, each of which has a tenant named `acme`."""

import asyncio
import contextlib
import dataclasses
import socket
from collections.abc import AsyncIterator

import httpx
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.config import load
from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.operator.endpoints.portal_links import PortalSessions
from relay.web.portal.app import MAX_CONNECTIONS
from tests.support.configuration import named_databases
from tests.support.endpoints.installation import SECTION, enable
from tests.support.endpoints.rows import job
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.queries import rows
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.support.web.portal import BASE, ORIGIN, Customer, ServedPortal, event, open_session, text

TOKEN = "endpoints-token-0123456789"
CONNECTED = "SELECT FROM pg_stat_activity WHERE application_name = 'relay portal' AND datname = current_database()"


@dataclasses.dataclass
class RunningPortal:
    """A portal process and an HTTP client for it."""

    process: Replica
    client: httpx.AsyncClient
    installation: Installation

    @property
    def keys(self) -> PortalKeys:
        return PortalKeys(self._settings().resolved_endpoints().keys)

    def _settings(self):
        return load(environ=self.installation.environment)

    @contextlib.asynccontextmanager
    async def site(self, name: str, dsn: str) -> AsyncIterator[ServedPortal]:
        """Yields a helper that stores portal links in the database at `dsn`, with tokens for the database `name`."""
        async with Database(dsn, name="test") as pool:
            yield ServedPortal(
                None, PortalSessions(pool, self._settings().resolved_portal(), self.keys, name), self.client
            )

    async def enter(self, name: str, dsn: str) -> Customer:
        async with self.site(name, dsn) as site:
            return await site.enter("acme", label=f"Acme {name.title()}")


@pytest.fixture
async def dsns(installation, several):
    found = several("north", "south")
    await enable(installation, databases=named_databases(found))
    return found


@pytest.fixture
async def start(installation):
    async with httpx.AsyncClient(timeout=WAIT_TIMEOUT_S, trust_env=False, limits=httpx.Limits()) as client:

        async def started(databases, database={}, endpoints=SECTION, **portal) -> RunningPortal:  # noqa: B006 - never changed
            port, section = free_port(), {"url": ORIGIN + BASE, "name": "Shop", **portal}
            installation.configure({}, endpoints=endpoints, portal=section, databases=databases, database=database)
            process = await installation.spawn("portal", ["portal", "--port", str(port)])
            await process.event("portal_started")
            client.base_url = f"http://127.0.0.1:{port}"
            return RunningPortal(process, client, installation)

        yield started


async def connect(dsn):
    return await psycopg.AsyncConnection.connect(dsn, autocommit=True)


async def test_portal_session_accesses_only_the_database_of_its_link(start, dsns, receiver):
    portal = await start(named_databases(dsns))
    north, south = [await portal.enter(*each) for each in dsns.items()]
    fields = {"url": receiver.url("/n"), "topics": "*", "description": "the first one", "database": "south"}
    added = await north.post("/endpoints/new?database=south", fields)
    endpoint = added.headers["location"].removeprefix(north.home).partition("/secret")[0]
    assert ["the first one" in await each.read("/?database=north") for each in (north, south)] == [True, False]
    assert (await south.get(endpoint)).status_code == 404

    crossed = [
        await dataclasses.replace(north, token=south.token).get("/"),
        await dataclasses.replace(south, form_token=north.form_token).post("/endpoints/new", fields),
    ]
    assert [each.status_code for each in crossed] == [403, 403]

    await north.submit(f"{endpoint}/test")
    assert [("Relay-Test" in each.headers, "Relay-Database" in each.headers) for each in receiver.arrivals] == [
        (True, False)
    ]


async def test_portal_serves_the_usable_schemas_of_each_databases_own_topics(start, dsns):
    topics = {"order.paid": {"schema": {"type": "object"}}, "invoice.sent": {"schema": {"file": "missing.json"}}}
    portal = await start(named_databases(dsns), endpoints=SECTION | {"topics": topics})
    assert "missing.json: cannot be read" in (await portal.process.event("topic_schema_skipped"))["why"]
    async with await connect(dsns["south"]) as connection:
        await connection.execute("DELETE FROM outbox.topic WHERE name = 'order.paid'")
    documents = [(await (await portal.enter(*each)).get("/topics/openapi.json")).json() for each in dsns.items()]
    assert [list(each["components"]["schemas"]) for each in documents] == [["OrderPaid"], []]


async def test_event_url_from_one_database_returns_404_in_another(start, dsns, receiver):
    portal, customers, ids = await start(named_databases(dsns)), {}, set()
    for name, dsn in dsns.items():
        customers[name] = await portal.enter(name, dsn)
        await customers[name].post("/endpoints/new", {"url": receiver.url("/"), "topics": "*"})
        async with await connect(dsn) as connection:
            ids.add(await job(connection, "acme"))
    [same_id] = ids
    page = (await customers["north"].get("/events")).text
    path = "/events/" + page.partition("/events/")[2].partition('"')[0]
    assert [(await each.get(path)).status_code for each in customers.values()] == [200, 404]
    assert (await customers["north"].get(event(same_id))).status_code == 404


async def test_same_tenant_name_in_two_databases_has_separate_rate_limits(start, dsns):
    portal = await start(named_databases(dsns), requests_per_minute=10)
    north, south = [await portal.enter(*each) for each in dsns.items()]
    while (await north.get("/topics")).status_code != 429:
        north = await portal.enter("north", dsns["north"])
    assert [(await south.get("/topics")).status_code for _ in range(5)] == [200] * 5


async def test_token_for_an_unknown_database_is_indistinguishable_from_an_invalid_token(start, dsns):
    portal = await start(named_databases(dsns))
    async with portal.site("north", dsns["north"]) as site:
        customer, tokens = await site.enter(), ["invented", portal.keys.token("west"), portal.keys.token()]
        assert "north" not in await site.link() + customer.home + customer.token + (await customer.get("/")).text
        assert [(await site.use(each)).json() for each in tokens] == [{"outcome": "used"}] * 3
    pages = [await dataclasses.replace(customer, token=each).get("/") for each in tokens]
    assert {(each.status_code, each.text) for each in pages} == {(403, pages[0].text)}


async def test_flood_to_an_unresponsive_database_gets_503_and_does_not_block_other_databases(start, dsns):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        west = f"host=127.0.0.1 port={silent.getsockname()[1]} dbname=west"
        portal = await start(
            named_databases(dsns | {"west": west}), {"connect_timeout_s": 600}, requests_per_minute=10_000
        )
        north = await portal.enter("north", dsns["north"])
        stuck = dataclasses.replace(north, token=portal.keys.token("west"))
        flood = [asyncio.create_task(stuck.get("/")) for _ in range(MAX_CONNECTIONS // 4)]
        try:
            refused = await next(asyncio.as_completed(flood))
            assert (refused.status_code, "Try again in a minute" in text(refused)) == (503, True)
            assert "Acme North" in await north.read("/")
            assert not all(each.done() for each in flood)
        finally:
            for each in flood:
                each.cancel()
            await asyncio.wait(flood)


async def test_expired_sessions_are_deleted_in_every_database_and_connections_are_closed(start, dsns):
    async with await connect(dsns["north"]) as north, await connect(dsns["south"]) as south:
        for each in (north, south):
            await each.execute(
                "INSERT INTO outbox.portal_session (link_hash, tenant, read_only, actor, expires_at)"
                " VALUES ('a', 'acme', false, '', now() - interval '2 d')"
            )
        gone = f"host=127.0.0.1 port={free_port()} dbname=gone"
        portal = await start(named_databases({"gone": gone} | dsns), {"connect_timeout_s": 1})
        await portal.process.event("portal_unavailable", database="gone")

        async def all_gone():
            queries = ("SELECT FROM outbox.portal_session", CONNECTED)
            return not any([await rows(each, query) for each in (north, south) for query in queries])

        await eventually(all_gone)


async def test_portal_picks_up_added_and_removed_databases_without_a_restart(start, dsns):
    async with await connect(dsns["north"]) as control, await connect(dsns["south"]) as south:
        north_name, south_name = (conninfo_to_dict(each)["dbname"] for each in dsns.values())
        await control.execute("CREATE TABLE listed (name text, dbname text)")
        await control.execute("INSERT INTO listed VALUES ('north', %s)", (north_name,))
        portal = await start({"listed": {"dsn": dsns["north"], "query": "TABLE listed", "every_s": 0.1}})

        await control.execute("INSERT INTO listed VALUES ('south', %s), ('Bad Name', 'x')", (south_name,))
        await portal.process.event("database_row_refused")
        customer = await portal.enter("south", dsns["south"])
        assert "Acme South" in await customer.read("/")

        await control.execute("DELETE FROM listed WHERE name = 'south'")

        async def has_left():
            return (await customer.get("/")).status_code == 403 and not await rows(south, CONNECTED)

        await eventually(has_left)
        assert len(portal.process.logged("database_row_refused")) == 1
        assert await portal.process.stop() == 0


async def test_replica_serves_portal_links_and_endpoints_separately_for_each_database(installation, dsns, receiver):
    api, port = free_port(), free_port()
    installation.environment["TOKEN"] = TOKEN
    web, portal = {"port": api, "endpoints_token": {"env": "TOKEN"}}, {"url": ORIGIN + BASE, "port": port}
    installation.configure({}, endpoints=SECTION, databases=named_databases(dsns), web=web, portal=portal)
    replica = await installation.start()
    async with httpx.AsyncClient(
        base_url=f"http://127.0.0.1:{port}", timeout=WAIT_TIMEOUT_S, trust_env=False
    ) as client:

        async def call(name, verb):
            url = f"http://127.0.0.1:{api}/admin/api/v1/databases/{name}/tenants/acme/portal/{verb}"
            return (await client.post(url, headers={"Authorization": f"Bearer {TOKEN}"})).json()

        customers = []
        for name, dsn in dsns.items():
            await replica.event("database_served", database=name)
            customers.append(await open_session(client, (await call(name, "link"))["url"]))
            await customers[-1].post("/endpoints/new", {"url": receiver.url(f"/{name}"), "topics": "*"})
            async with await connect(dsn) as connection:
                await job(connection, "acme", entity_key=f"of-{name}")

        arrivals = await receiver.wait_for(2)
        assert {(each.path, each.headers["Relay-Entity-Key"]) for each in arrivals} == {
            ("/north", "of-north"),
            ("/south", "of-south"),
        }
        assert (await call("north", "revoke"))["revoked"] == 1
        assert [(await each.get("/")).status_code for each in customers] == [403, 200]
