"""How starts, reloads and `relay sync` change the registry, when the configurations "old" and "new" differ."""

import pytest

from tests.support.databases import connected
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import SECRET
from tests.support.modes import modes
from tests.support.queries import column, until, value

MIGRATE = ("run", "--migrate")
OLD, NEW = ["order.paid"], ["order.paid", "order.refunded"]
TOPICS = "SELECT topics FROM outbox.destination WHERE name = 'crm'"
CATALOG = "SELECT name FROM outbox.topic WHERE routed ORDER BY name"
ADD_ENDPOINT = "SELECT outbox.add_endpoint('acme', 'http://127.0.0.1:1/', secret => %s, topics => '{order.refunded}')"


def crm(topics, path=""):
    return {"crm": {"url": f"http://127.0.0.1:1/{path}", "topics": topics}}


def catalog(topics, **settings):
    return {**SECTION, "topics": {name: {"description": f"About {name}."} for name in topics}, **settings}


@pytest.fixture(autouse=True)
def _configurations(installation):
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure_one("old", crm(OLD), endpoints=catalog(OLD))
    installation.configure_one("new", crm(NEW), endpoints=catalog(NEW))


async def start(installation, name, arguments=MIGRATE):
    replica = await installation.spawn(name, arguments)
    await replica.event("replica_started")
    return replica


async def sync(installation, topics, *options, **groups):
    installation.configure(crm(topics), endpoints=catalog(topics), **groups)
    await installation.succeed("migrate")
    return await installation.succeed("sync", *options)


async def registered(connection):
    return await value(connection, TOPICS), await column(connection, CATALOG)


async def test_running_replica_logs_that_a_test_cleaner_has_emptied_the_registry(installation, connection):
    replica = await start(installation, "old")
    await until(connection, "SELECT count(*) = 1 FROM outbox.replica")
    assert replica.logged("destination_not_registered") + replica.logged("endpoints_differ") == []
    await connection.execute("DELETE FROM outbox.destination; DELETE FROM outbox.topic")
    await connection.execute("DELETE FROM outbox.endpoint_setting; DELETE FROM outbox.replica")
    assert "relay sync" in (await replica.event("destination_not_registered", destination="crm"))["advice"]
    assert "relay sync" in (await replica.event("endpoints_differ"))["advice"]


async def test_start_with_migrate_removes_no_topic(installation, connection):
    await (await start(installation, "new")).stop()
    old = await start(installation, "old")
    assert await registered(connection) == (NEW, NEW)
    kept = {each["destination"]: each["topics"] for each in old.logged("topics_kept")}
    assert kept == {"crm": ["order.refunded"], "ep.*": ["order.refunded"]}
    assert old.logged("destination_differs") == []


async def test_start_with_migrate_does_not_disable_endpoints(installation, connection):
    installation.configure_one("old", crm(OLD), endpoints=catalog(OLD, enabled=False))
    await start(installation, "new")
    await start(installation, "old")
    assert await column(connection, CATALOG) == NEW


async def test_start_adds_its_topics_before_it_reports_that_it_has_started(installation, connection):
    await sync(installation, OLD)
    new = await start(installation, "new", ("run",))
    assert await registered(connection) == (NEW, NEW)
    assert new.logged("destination_differs") == []


async def test_start_that_adds_topics_keeps_the_synced_url(installation, connection):
    await sync(installation, OLD)
    url_hash = "SELECT url_hash FROM outbox.sync_state WHERE destination = 'crm'"
    synced = await value(connection, url_hash)
    await start(installation, "new", ("run",))
    assert await value(connection, url_hash) == synced


@modes("single", "sleeping", without=["endpoint", "run"])
async def test_reload_adds_its_topics(mode, connection):
    await mode.configure("crm", topics=OLD)
    await mode.installation.succeed("sync")
    await mode.start()
    await mode.wait_until_asleep()
    await mode.configure("crm", topics=NEW)
    for each in mode.connections:
        await until(each, f"SELECT cardinality(({TOPICS})) = 2")
    assert await value(connection, TOPICS) == NEW


@pytest.mark.parametrize(("arguments", "topics"), [(("run",), OLD), (MIGRATE, NEW)])
async def test_only_migrate_restores_a_topic_that_a_sync_removed(installation, connection, arguments, topics):
    await sync(installation, NEW)
    await sync(installation, OLD)
    await start(installation, "new", arguments)
    assert await registered(connection) == (topics, topics)


async def test_start_with_an_older_generation_adds_nothing(installation, connection):
    await sync(installation, OLD, registry={"generation": 2})
    await start(installation, "new", ("run",))
    assert await registered(connection) == (OLD, OLD)


@pytest.mark.parametrize("how", ["paused", "retired"])
async def test_start_does_not_register_a_destination(installation, connection, how):
    installation.configure(crm(OLD))
    await installation.succeed(*(("pause", "crm", "--why", "test") if how == "paused" else ("sync",)))
    if how == "retired":
        installation.configure({})
        await installation.succeed("sync", "--retire", "crm")
    installation.configure(crm(NEW))
    await installation.start()
    assert await value(connection, "SELECT outbox.subscribers('order.refunded')") == []


async def test_migrate_registers_its_destinations_while_a_backup_blocks_the_migration(installation, connection):
    async with connected(installation.dsn) as backup:
        await backup.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM outbox.job")
        replica = await installation.spawn("new", MIGRATE)
        await until(connection, "SELECT EXISTS (SELECT FROM pg_stat_progress_create_index)")
        assert await value(connection, TOPICS) == NEW
    await replica.event("replica_started")


async def test_sync_keeps_a_catalog_topic_that_an_endpoint_receives(installation, connection):
    await sync(installation, [*NEW, "order.unused"])
    await connection.execute(ADD_ENDPOINT, [SECRET])
    assert "`relay sync --drop-topic order.refunded`" in await sync(installation, OLD)
    assert await column(connection, CATALOG) == NEW


async def test_check_names_the_option_that_removes_a_kept_catalog_topic(installation, connection):
    await sync(installation, NEW)
    await connection.execute(ADD_ENDPOINT, [SECRET])
    await sync(installation, OLD)
    assert "`relay sync --drop-topic order.refunded`" in (await installation.command("check")).output


async def test_drop_topic_removes_a_catalog_topic_that_an_endpoint_receives(installation, connection):
    await sync(installation, NEW)
    await connection.execute(ADD_ENDPOINT, [SECRET])
    await sync(installation, OLD, "--drop-topic", "order.refunded")
    assert await column(connection, CATALOG) == OLD


async def test_drop_topic_rejects_a_configured_topic(installation):
    installation.configure(crm(NEW), endpoints=catalog(NEW))
    done = await installation.command("sync", "--drop-topic", "order.paid")
    assert (done.code, "order.paid: still configured" in done.error) == (2, True)


@pytest.mark.parametrize(
    ("path", "topics", "is_running", "is_rejected"),
    [
        ("other", ["salary.*"], True, True),
        ("other", ["salary.*"], False, False),
        ("other", ["salary.*", "order.*"], True, False),
        ("", ["salary.*"], True, False),
    ],
    ids=["another service", "no replica", "shared topic", "same url"],
)
async def test_sync_rejects_the_destination_of_another_service(
    installation, connection, path, topics, is_running, is_rejected
):
    installation.configure(crm(OLD))
    installation.configure_one("old", crm(OLD))
    await installation.succeed("sync")
    if is_running:
        await installation.start("old")
        await until(connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
    installation.configure(crm(topics, path))
    done = await installation.command("sync")
    assert ("another service; choose another name" in done.error) == is_rejected
    assert await value(connection, TOPICS) == (OLD if is_rejected else topics)
