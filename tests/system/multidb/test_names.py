"""The relay re-checks which database a name refers to after the address changes or the database is renamed."""

import signal

import pytest

from tests.support.cases import long_except
from tests.support.configuration import named_databases
from tests.support.databases import database_headers, dbname, insert, run
from tests.support.ports import free_port
from tests.support.proxies.counting import CountingProxy
from tests.support.receiver import accept
from tests.support.telemetry.scrape import ReplicaClient
from tests.system.sleep.sleepers import NEVER_S, TOKEN

LOOKED = "relay_database_looked_age_seconds"
LATER = "INSERT INTO outbox.job (topic, payload, run_at) VALUES ('order.paid', '{}', now() + interval '1 day')"
#: The `database` settings, by what makes the replica connect: staying awake, a periodic visit or a wake request.
MODES = {
    "awake": {},
    "visit": {"sleep_after_s": 0.2, "visit_s": 0.5},
    "request": {"sleep_after_s": 0.2, "visit_s": NEVER_S},
}


@pytest.fixture
def shop(receiver):
    return {"shop": {"url": receiver.url(), "topics": ["*"]}}


@pytest.fixture
async def address(postgres):
    """A TCP proxy that forwards to the shared test server, until a test changes its `to` port."""
    async with CountingProxy(postgres.port) as address:
        yield address


async def start_with_a_duplicate(sleepers, shop, dsn, address, mode):
    sleepers.receiver.responder = accept
    sleepers.installation.environment["RELAY_WEB_WAKE_TOKEN"] = TOKEN
    sleepers.installation.configure(
        shop, database=MODES[mode], databases=named_databases({"first": dsn, "second": address.dsn(dsn)})
    )
    replica = await sleepers.start()
    await replica.event("database_unserved", database="second", state="duplicate")
    return replica


@pytest.mark.long
@pytest.mark.parametrize("mode", long_except(MODES, "awake", "request"))
async def test_second_name_for_a_database_is_served_once_its_address_points_to_another_server(
    sleepers, shop, several, address, dedicated_server, template, mode
):
    dsn = several("acme")["acme"]
    await start_with_a_duplicate(sleepers, shop, dsn, address, mode)
    await insert(dedicated_server.create_database(dbname(dsn), template=template))

    address.to = dedicated_server.port
    if mode == "request":
        await sleepers.wake("second")

    assert database_headers(await sleepers.receiver.wait_for(1)) == ["second"]


@pytest.mark.long
async def test_second_name_for_a_database_is_unusable_after_moving_to_an_unmigrated_database(
    sleepers, shop, several, address, dedicated_server
):
    dsn = several("acme")["acme"]
    replica = await start_with_a_duplicate(sleepers, shop, dsn, address, "awake")
    dedicated_server.create_database(dbname(dsn))

    address.to = dedicated_server.port

    await replica.event("database_unserved", database="second", state="unusable")
    assert (await sleepers.metrics()).value(LOOKED, database="second") > 0


@pytest.mark.parametrize("mode", ["awake", "request"], ids=["awake", "sleeping"])
@pytest.mark.parametrize("where", ["file", "list"])
async def test_renamed_database_is_not_reported_as_abandoned(installation, shop, several, control, where, mode):
    dsn, web = several("acme")["acme"], ReplicaClient(free_port())
    await control.add("old", dsn)

    def configure(name):
        databases = named_databases({name: dsn}) if where == "file" else control.section
        installation.configure(
            shop, database=MODES[mode], databases=databases, web={"port": web.port}, log={"level": "debug"}
        )

    configure("old")
    await installation.succeed("sync")
    await run(dsn, LATER)
    replica = await installation.start()
    await replica.event("database_served" if mode == "awake" else "database_asleep", database="old")

    configure("new")
    replica.signal(signal.SIGHUP)
    await run(control.dsn, "UPDATE tenants SET name = 'new'")

    left = await replica.event("database_left", database="old")
    assert (left["level"], left.get("served_as")) == ("info", "new")
    assert (await web.scrape()).value("relay_databases_abandoned_total") == 0
