"""`relay sync` applies the `captures` section. The relay's own login does not own the tables."""

import asyncio
import json

import pytest
from psycopg.conninfo import make_conninfo

from relay.captures.declared import read_facts
from relay.captures.steps import CaptureRequest
from relay.config import load
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.operator.captures import applying, execution
from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from tests.integration.cli.deployment import SEARCH, Deployment, deployment
from tests.integration.cli.running import SECRETS
from tests.support.markdown import snippet
from tests.support.schema.captured import Shop, fetch_value, new_shop, shop, shop_dsn
from tests.support.waiting import eventually

__all__ = ["deployment", "new_shop", "shop", "shop_dsn"]  # fixtures

INSERT = "INSERT INTO orders (status, total, account) VALUES ('new', 5, 'acme')"
REBUILD = "CREATE TABLE new (LIKE orders INCLUDING INDEXES); DROP TABLE orders; ALTER TABLE new RENAME TO orders"


def orders(*columns: str, **options: object) -> dict:
    return {"orders": {"table": "app.orders", "columns": list(columns) or "all", **options}}


async def test_first_sync_creates_the_capture_with_every_option(deployment: Deployment, shop: Shop):
    captures = orders("id", "total", changed=["total"], tenant="account", shape="row", as_text=["total"])
    synced = await deployment.sync(captures)
    assert synced.code == 0, synced.err
    assert "created the capture orders on app.orders: columns [id, total]; changed [total];" in synced.out
    shop.writer.execute(INSERT)
    shop.writer.execute("UPDATE orders SET status = 'paid'")
    assert [(each.destination, each.tenant, each.payload) for each in shop.events()] == [
        ("search", "acme", {"id": 1, "total": "5"})
    ]


async def test_a_step_examines_only_its_own_table_while_it_holds_the_lock(
    deployment: Deployment, shop: Shop, monkeypatch
):
    examined = []

    async def record(transaction, request):
        facts = await read_facts(transaction, request)
        examined.append([table.name for table in facts.tables])
        return facts

    monkeypatch.setattr(execution, "read_facts", record)
    shop.owner.execute("CREATE TABLE carts (id int PRIMARY KEY)")
    deployment.declare({**orders(), "carts": {"table": "app.carts", "columns": "all"}})
    settings = load(deployment.file, deployment.variables)
    request = CaptureRequest(settings.declared_captures())
    async with Database(settings.database.current_dsn, name="test") as database:
        applier = applying.CaptureApplier(database, settings.database, request, print)
        await applier.apply(await read_facts(database, request))
    assert sorted(examined) == [["carts"], ["orders"]]


def test_planning_lists_the_captures_once_for_all_new_tables(shop: Shop):
    shop.owner.execute("CREATE TABLE carts (id int PRIMARY KEY)")
    with shop.admin.transaction():
        shop.admin.execute("SET LOCAL track_functions = pl")
        shop.admin.execute("SELECT outbox.capture('orders'); CREATE TABLE items (id int PRIMARY KEY)")
        calls = "SELECT pg_stat_get_xact_function_calls('outbox.captures'::regproc)"
        before = fetch_value(shop.admin, calls)
        shop.admin.execute(SQL["declared_tables"], {"schemas": ["app", "app"], "names": ["carts", "items"]})
        assert fetch_value(shop.admin, calls) == before + 1


async def test_exported_captures_are_adopted_without_a_lock_or_the_owner(deployment: Deployment, shop: Shop):
    shop.owner.execute("""
        SELECT outbox.capture('orders', 'no', '{status,id}', '{total}', 'account', 'row', '{id}');
        CREATE TABLE "Order ""Lines"" v1.2" ("1" int PRIMARY KEY, "it's: #x" text);
        SELECT outbox.capture('"Order ""Lines"" v1.2"', '42', changed => ARRAY['it''s: #x', '1'])""")
    deployment.file.write_text((await deployment.run("capture", "export")).out)
    with shop.owner.transaction():
        shop.owner.execute("LOCK orders")
        synced = await deployment.run("sync", RELAY_DATABASE_CAPTURE_DSN="")
    assert (synced.code, synced.err, synced.out.splitlines()[-1]) == (0, "", "unchanged captures: 42, no")


async def test_without_the_owner_sync_registers_prints_working_sql_and_fails(deployment: Deployment, shop: Shop):
    shop.owner.execute('ALTER TABLE orders RENAME status TO "it\'s \\ %s"')
    captures = orders("id", "it's \\ %s")
    synced = await deployment.sync(captures, RELAY_DATABASE_CAPTURE_DSN="")
    assert (synced.code, synced.out.splitlines()[0]) == (5, "registered: search")
    assert "only capture_owner, who owns app.orders" in synced.err
    [(level, sentence)] = await deployment.problems()
    assert (level, "changes to app.orders are being missed" in sentence) == ("fault", True)
    shop.owner.execute(synced.out.splitlines()[-1].encode())
    assert deployment.sent() == [{"id", "it's \\ %s"}]
    assert (await deployment.sync(captures, RELAY_DATABASE_CAPTURE_DSN="")).code == 0
    assert await deployment.problems() == []


async def test_an_unusable_owner_login_fails_only_the_captures(deployment: Deployment, shop: Shop, new_shop: Shop):
    for dsn, reason in [
        (make_conninfo(new_shop.dsn, user="capture_owner"), "it connects to another database"),
        (make_conninfo(shop.dsn, user="capture_writer"), "GRANT outbox_producer TO capture_writer"),
        ("host=/nonexistent-folder password=hunter2", "database.capture_dsn cannot be used"),
    ]:
        synced = await deployment.sync(orders("id"), RELAY_DATABASE_CAPTURE_DSN=dsn)
        assert (synced.code, reason in synced.err, "outbox.capture(" in synced.out) == (5, True, True), synced.err
    assert [fetch_value(each.admin, "SELECT count(*) FROM outbox.captures()") for each in (shop, new_shop)] == [0, 0]


async def test_a_missing_table_only_warns_and_the_others_are_captured(deployment: Deployment, shop: Shop):
    shop.owner.execute('CREATE TABLE "Sale" (id int PRIMARY KEY)')
    synced = await deployment.sync({"sales": {"table": "app.Sale", "columns": "all"}} | orders("id"))
    assert (synced.code, deployment.sent()) == (0, [{"id"}])
    assert 'if you mean app."Sale"' in synced.err
    assert [level for level, _ in await deployment.problems()] == ["warning"]


async def test_a_column_that_is_not_added_yet_only_warns_but_fails_the_check(deployment: Deployment):
    await deployment.sync(orders("id"))
    early = await deployment.sync(orders("id", "later"))
    assert (early.code, "has no column later" in early.err, deployment.sent()) == (0, True, [{"id"}])
    assert [level for level, _ in await deployment.problems()] == ["fault"]


async def test_a_renamed_column_is_reported_until_the_file_follows_it(deployment: Deployment, shop: Shop):
    await deployment.sync(orders("id", changed=["account"]))
    shop.owner.execute("ALTER TABLE orders RENAME account TO customer")
    for outdated in (await deployment.run("sync", "--dry-run"), await deployment.run("sync")):
        assert ("has no column account" in outdated.err, "unchanged" in outdated.out) == (True, False)
    await deployment.sync(orders("id", changed=["customer"]))
    assert await deployment.problems() == []


async def test_a_capture_that_sql_rejects_fails_the_sync_but_not_the_others(deployment: Deployment, shop: Shop):
    shop.owner.execute("""
        CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE child PARTITION OF parent DEFAULT; SELECT outbox.capture('parent')""")
    synced = await deployment.sync({"sales": {"table": "app.child", "columns": "all"}} | orders("id"))
    assert (synced.code, "shares rows with app.parent" in synced.err, deployment.sent()) == (5, True, [{"id"}])


async def test_a_stale_file_brings_no_column_back_without_the_option(deployment: Deployment):
    await deployment.sync(orders("id", "account"))
    assert "columns -account" in (await deployment.sync(orders("id"))).out
    stale = await deployment.sync(orders("id", "account"))
    assert (stale.code, deployment.sent()) == (0, [{"id"}])
    assert "`relay sync --restore-column orders:account`" in stale.err
    assert [level for level, _ in await deployment.problems()] == ["fault"]
    await deployment.run("sync", "--restore-column", "orders:account")
    assert deployment.sent() == [{"id", "account"}]


async def test_omitting_the_columns_is_rejected_with_sql_that_does_it_on_purpose(deployment: Deployment, shop: Shop):
    await deployment.sync(orders("id"))
    rejected = await deployment.sync(orders())
    assert (rejected.code, deployment.sent()) == (5, [{"id"}])
    shop.owner.execute(next(each for each in rejected.err.split("`") if each.startswith("BEGIN")).encode())
    assert deployment.sent() == [{"id", "status", "total", "account"}]


async def test_a_capture_is_removed_only_with_the_option(deployment: Deployment):
    await deployment.sync(orders("id"))
    assert (await deployment.run("sync", "--drop-capture", "orders")).code == 2
    assert "not configured: orders" in (await deployment.sync({})).out
    assert deployment.sent() == [{"id"}]
    results = [await deployment.run("sync", "--drop-capture", "orders") for _ in range(2)]
    assert [(each.code, "removed the capture" in each.out) for each in results] == [(0, True), (0, False)]
    assert (deployment.sent(), await deployment.problems()) == ([], [])


async def test_the_capture_of_a_dropped_table_is_removed_without_the_owner(deployment: Deployment, shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders'); DROP TABLE orders")
    await deployment.sync({}, "--drop-capture", "orders", RELAY_DATABASE_CAPTURE_DSN="")
    assert fetch_value(shop.owner, "SELECT state FROM outbox.capture_records()") == "removed"


@pytest.mark.parametrize(
    "migration", [REBUILD, "ALTER TABLE orders RENAME TO old; CREATE TABLE orders (LIKE old INCLUDING INDEXES)"]
)
async def test_lost_triggers_are_reported_once_and_restored(deployment: Deployment, shop: Shop, migration: str):
    await deployment.sync(orders("id"))
    shop.owner.execute(migration.encode())
    assert [level for level, _ in await deployment.problems()] == ["fault"]
    assert "restored the capture orders" in (await deployment.run("sync")).out
    assert deployment.sent() == [{"id"}]


async def test_a_stale_file_restores_lost_triggers_with_the_recorded_columns(deployment: Deployment, shop: Shop):
    await deployment.sync(orders("id", "account"))
    await deployment.sync(orders("id"))
    shop.owner.execute(REBUILD)
    stale = await deployment.sync(orders("id", "account"))
    assert (stale.code, "--restore-column" in stale.err, deployment.sent()) == (0, True, [{"id"}])


async def test_dry_run_lists_the_captures_and_their_locks_but_takes_none(deployment: Deployment, shop: Shop):
    shop.owner.execute("CREATE TABLE notes (id int PRIMARY KEY); SELECT outbox.capture('notes')")
    with shop.owner.transaction():
        shop.owner.execute("LOCK orders, notes")
        planned = await deployment.sync(orders("id"), "--dry-run", "--drop-capture", "notes")
    assert (planned.code, planned.err) == (0, "")
    assert planned.out.splitlines() == [
        "would register search: orders.*, sales.*",
        "would remove the capture notes on app.notes",
        "would briefly lock app.notes against reads and writes",
        "would create the capture orders on app.orders: columns [id]",
        "would briefly lock app.orders against writes",
    ]
    assert fetch_value(shop.admin, "SELECT array_agg(topic) FROM outbox.captures()") == ["notes"]


async def test_each_database_gets_the_capture_from_its_own_owner_login(
    deployment: Deployment, shop: Shop, new_shop: Shop
):
    named = {
        name: {
            "dsn": make_conninfo(each.dsn, user="capture_relay"),
            "capture_dsn": make_conninfo(each.dsn, user="capture_owner"),
        }
        for name, each in (("north", shop), ("south", new_shop))
    }
    content = {"databases": {"named": named}, "destinations": {"search": SEARCH}, "captures": orders("id")}
    deployment.file.write_text(json.dumps(content))
    synced = await deployment.run("sync", RELAY_DATABASE_DSN="", RELAY_DATABASE_CAPTURE_DSN="")
    assert synced.code == 0, synced.err
    for each in (shop, new_shop):
        each.writer.execute(INSERT)
        assert [event.destination for event in each.events()] == ["search"]


async def test_an_idle_sleeping_database_is_diagnosed_until_its_capture_is_applied(deployment: Deployment, shop: Shop):
    await deployment.sync({})
    deployment.declare(orders("id"))
    precheck = precheck_statement(ExpectedConfig.from_settings(load(deployment.file, deployment.variables)))
    async with Database(shop.dsn, name="test") as database:
        assert await database.fetch(*precheck) == [(True,)]
        shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}')")
        assert await database.fetch(*precheck) == [(False,)]


class TestConcurrency:
    WAITING = "SELECT count(*) FROM pg_locks WHERE relation = 'app.orders'::regclass AND NOT granted"

    @pytest.fixture
    def apply(self, deployment: Deployment):
        deployment.declare(orders("id", "account"))
        settings = load(deployment.file, deployment.variables)

        async def apply(*, adds_only: bool = False) -> str:
            request = CaptureRequest(settings.declared_captures(), adds_only=adds_only)
            async with Database(settings.database.current_dsn, name="test") as database:
                applier = applying.CaptureApplier(database, settings.database, request, print)
                [step] = await applier.apply(await read_facts(database, request))
            return step.obstacle.kind if step.obstacle else step.action

        return apply

    async def test_two_syncs_create_the_capture_once(self, apply, shop: Shop):
        with shop.writer.transaction():
            shop.writer.execute(INSERT)
            both = asyncio.gather(apply(), apply())
            await eventually(lambda: fetch_value(shop.admin, self.WAITING) == 2)
        assert sorted(await both) == ["create", "keep"]

    async def test_a_capture_that_is_defined_during_the_wait_is_not_overwritten(self, apply, shop: Shop):
        with shop.owner.transaction():
            shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}')")
            waiting = asyncio.ensure_future(apply())
            await eventually(lambda: fetch_value(shop.admin, self.WAITING))
        assert await waiting == "raced"
        assert fetch_value(shop.admin, "SELECT columns FROM outbox.captures()") == ["id"]

    async def test_a_busy_table_is_left_alone(self, apply, shop: Shop):
        with shop.writer.transaction():
            shop.writer.execute(INSERT)
            assert await apply(adds_only=True) == "busy"

    @pytest.mark.slow
    async def test_a_sync_retries_after_a_lock_timeout(self, apply, shop: Shop, monkeypatch):
        monkeypatch.setattr(applying, "_PAUSE_S", (0.5, 0.5))
        with shop.writer.transaction():
            shop.writer.execute(INSERT)
            waiting = asyncio.ensure_future(apply())
            await eventually(lambda: fetch_value(shop.admin, self.WAITING))
            await eventually(lambda: not fetch_value(shop.admin, self.WAITING))
        assert await waiting == "create"


async def test_example_in_the_guide_sends_the_listed_columns(deployment: Deployment):
    example = snippet("docs/produce/triggers.md", "declared")
    deployment.file.write_text(example.replace("shop.orders", "app.orders").replace("billing:", "search:"))
    assert (await deployment.run("sync", BILLING_SECRET=SECRETS["SIGNING"])).code == 0
    assert deployment.sent() == [{"id", "status", "total"}]
