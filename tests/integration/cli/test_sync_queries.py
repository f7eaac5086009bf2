"""`relay sync`, a starting replica and `relay capture` treat query captures by the same rules as table captures."""

import asyncio
import json
from collections.abc import AsyncIterator

import pytest
from psycopg.conninfo import make_conninfo

from relay.captures.declared import read_facts
from relay.captures.steps import CaptureRequest
from relay.config import load
from relay.database.connection.pool import Database
from relay.operator.captures.applying import CaptureApplier
from tests.integration.cli.deployment import LIVE_REPLICA, SEARCH, Deployment, deployment
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value, shop, shop_dsn
from tests.support.schema.queries import ISSUE_QUERY, ISSUE_TABLES, issue_capture
from tests.support.waiting import eventually

__all__ = ["deployment", "shop", "shop_dsn"]  # fixtures

REBUILD = "CREATE TABLE new (LIKE label INCLUDING ALL); DROP TABLE label; ALTER TABLE new RENAME TO label"
NARROW = ISSUE_QUERY.replace("i.title, ", "")


def issues(**overrides: object) -> dict:
    return {"sales": issue_capture("app", **overrides)}


@pytest.fixture(autouse=True)
def _tracker(deployment: Deployment, shop: Shop) -> None:
    shop.admin.execute("SELECT outbox.stop_query_capture('sales'); DELETE FROM outbox.query_capture")
    shop.owner.execute(ISSUE_TABLES)
    shop.owner.execute("INSERT INTO repository VALUES (1, 'web'); INSERT INTO issue VALUES (7, 1, 'crash')")
    deployment.variables["RELAY_DATABASE_CAPTURE_DSN"] += " options=-csearch_path=app"


def stored(shop: Shop) -> tuple[str, str | None]:
    """Returns the capture's state and its query."""
    rows = shop.owner.execute("SELECT state, definition ->> 'query' FROM outbox.query_captures()").fetchall()
    return rows[0] if rows else ("none", None)


async def apply(deployment: Deployment, captures: dict, *, adds_only: bool = True) -> str:
    """Applies the captures as a starting replica does, and returns each step's obstacle or action."""
    deployment.declare(captures)
    settings = load(deployment.file, deployment.variables)
    request = CaptureRequest(settings.declared_captures(), adds_only=adds_only)
    async with Database(settings.database.current_dsn, name="test") as database:
        steps = await CaptureApplier(database, settings.database, request, print).apply(
            await read_facts(database, request)
        )
    return " ".join(step.obstacle.kind if step.obstacle else step.action for step in steps)


async def test_a_synced_query_sends_its_documents(deployment: Deployment, shop: Shop):
    synced = await deployment.sync(issues(as_text=["id"]))
    assert (synced.code, synced.err.count("warning")) == (0, 0), synced.err
    shop.writer.execute("INSERT INTO comment (issue_id, body) VALUES (7, 'same here')")
    shop.admin.execute("SELECT outbox.refresh_capture('sales')")
    document = {"id": "7", "title": "crash", "repository": "web", "comments": ["same here"], "labels": []}
    assert [(it.destination, it.entity_key, it.payload) for it in shop.events()] == [("search", "sales:7", document)]
    assert (await deployment.run("capture", "example", "sales")).lines == [document]
    assert await deployment.problems() == []


async def test_an_example_runs_only_as_the_user_who_applied_the_query(deployment: Deployment, shop: Shop):
    await deployment.sync(issues())
    refused = await deployment.run("capture", "example", "sales", RELAY_DATABASE_CAPTURE_DSN=shop.dsn)
    assert (refused.out, "runs as capture_owner" in refused.err) == ("", True)


@pytest.mark.parametrize("suffix", ["", "  AND i.title <> E'\\t: #x'\n\n\tAND true"])
async def test_an_exported_query_is_adopted_without_a_lock_or_the_owner(
    deployment: Deployment, shop: Shop, suffix: str
):
    await deployment.sync(issues(query=ISSUE_QUERY + suffix, tenant="repository", ignored=["app.orders"]))
    deployment.file.write_text((await deployment.run("capture", "export")).out)
    with shop.owner.transaction():
        shop.owner.execute("LOCK issue")
        synced = await deployment.run("sync", RELAY_DATABASE_CAPTURE_DSN="")
    assert (synced.code, synced.err, synced.out.splitlines()[-1]) == (0, "", "unchanged captures: sales")


async def test_a_dry_run_validates_but_changes_nothing(deployment: Deployment, shop: Shop):
    shop.owner.execute("DROP INDEX comment_issue_id_idx")
    planned = await deployment.sync(issues(), "--dry-run")
    assert (planned.code, planned.out.count("would briefly lock"), stored(shop)[0]) == (0, 5, "none")
    assert "no index starts with app.comment.issue_id" in planned.err
    rejected = await deployment.sync(issues(sources={"app.issue": "id"}), "--dry-run")
    assert (rejected.code, "reads app.comment, which is not among its sources" in rejected.err) == (5, True)


async def test_without_the_owner_the_sync_and_the_check_fail(deployment: Deployment):
    synced = await deployment.sync(issues(), RELAY_DATABASE_CAPTURE_DSN="")
    assert (synced.code, "set database.capture_dsn" in synced.err, "SELECT" in synced.out) == (5, True, False)
    [(level, sentence)] = await deployment.problems()
    assert (level, "its documents are not sent" in sentence) == ("fault", True)


@pytest.mark.parametrize(
    ("source", "obstacle"),
    [
        ({"app.later": "id"}, "missing_table"),
        ({"app.orders": "later"}, "missing_column"),
        ({"app.v": "id"}, "rejected"),
    ],
)
async def test_an_unusable_source_prevents_the_capture(deployment: Deployment, shop: Shop, source: dict, obstacle: str):
    shop.owner.execute("CREATE VIEW v AS SELECT 1 AS id")
    assert await apply(deployment, issues(sources=issue_capture("app")["sources"] | source)) == obstacle


async def test_a_sync_notices_that_an_unchanged_query_reads_another_table(deployment: Deployment, shop: Shop):
    shop.owner.execute("CREATE VIEW v AS SELECT id FROM issue")
    await deployment.sync(issues(query="TABLE v"))
    shop.owner.execute("CREATE OR REPLACE VIEW v AS SELECT id FROM issue WHERE EXISTS (TABLE orders)")
    synced = await deployment.run("sync")
    assert (synced.code, "reads app.orders" in synced.err) == (5, True)


def catch_up(shop: Shop) -> list[str]:
    """Runs the capture's scans, and removes and returns the topics of its events."""
    while fetch_value(shop.admin, "SELECT outcome FROM outbox.scan_capture('sales')") == "done":
        pass
    return [topic for topic, _ in shop.lanes()]


@pytest.mark.parametrize(
    "redefinition",
    [
        "VIEW base AS SELECT id FROM issue WHERE id <> 7",
        "FUNCTION shown(bigint) RETURNS boolean IMMUTABLE LANGUAGE sql AS 'SELECT false'",
        "FUNCTION shown(bigint) RETURNS boolean IMMUTABLE RETURN false",
    ],
)
async def test_a_sync_applies_a_redefined_view_or_function(deployment: Deployment, shop: Shop, redefinition: str):
    shop.owner.execute("""
        CREATE FUNCTION shown(bigint) RETURNS boolean IMMUTABLE RETURN true;
        CREATE VIEW base AS SELECT id FROM issue;
        CREATE VIEW v AS SELECT id FROM base WHERE shown(id)""")
    await deployment.sync(issues(query="TABLE v"))
    assert catch_up(shop) == ["sales.created"]
    assert "unchanged captures: sales" in (await deployment.run("sync")).out
    shop.owner.execute(f"CREATE OR REPLACE {redefinition}".encode())
    assert "a view or function was redefined" in (await deployment.run("sync")).out
    assert catch_up(shop) == ["sales.deleted"]


async def test_a_sync_catches_up_with_a_new_partition_that_was_truncated(deployment: Deployment, shop: Shop):
    shop.owner.execute(PARTITIONED)
    await deployment.sync(issues(query="SELECT id FROM orders", sources={"app.orders": "id"}))
    shop.owner.execute("CREATE TABLE later PARTITION OF orders DEFAULT; INSERT INTO later (id) VALUES (-5)")
    assert catch_up(shop) == ["sales.created"]
    shop.owner.execute("TRUNCATE later")
    synced = await deployment.run("sync")
    assert (catch_up(shop), "a comparison sends any missed changes" in synced.out) == (["sales.deleted"], True)


async def test_a_sync_says_that_a_capture_with_a_tenant_needs_a_snapshot(deployment: Deployment):
    assert "`relay capture snapshot sales`" in (await deployment.sync(issues(tenant="repository"))).out


async def test_a_changed_query_waits_for_no_writer(deployment: Deployment, shop: Shop):
    await deployment.sync(issues())
    with shop.writer.transaction():
        shop.writer.execute("UPDATE issue SET views = 1")
        synced = await deployment.sync(issues(query=NARROW))
    assert "changed the capture sales on app.issue: another query; columns -title" in synced.out


async def test_a_stale_file_brings_no_column_back_but_restores_lost_triggers(deployment: Deployment, shop: Shop):
    await deployment.sync(issues())
    await deployment.sync(issues(query=NARROW))
    shop.owner.execute(REBUILD)
    stale = await deployment.sync(issues())
    assert (stale.code, "--restore-column sales:title" in stale.err) == (0, True)
    assert stored(shop) == ("active", NARROW.strip())
    await deployment.run("sync", "--restore-column", "sales:title")
    assert stored(shop) == ("active", ISSUE_QUERY.strip())


async def test_a_restore_never_gives_a_stored_query_another_users_privileges(deployment: Deployment, shop: Shop):
    await deployment.sync(issues())
    shop.owner.execute(REBUILD)
    deployment.variables["RELAY_DATABASE_CAPTURE_DSN"] = make_conninfo(shop.dsn, options="-csearch_path=app")
    assert await apply(deployment, issues(query=NARROW)) == "needs_sync needs_sync"


async def test_a_replica_only_creates_a_capture_and_restores_lost_triggers(deployment: Deployment, shop: Shop):
    assert [await apply(deployment, issues()) for _ in range(2)] == ["create", "keep"]
    shop.owner.execute(REBUILD)
    assert await apply(deployment, issues(query=NARROW)) == "restore needs_sync"
    assert stored(shop) == ("active", ISSUE_QUERY.strip())
    shop.owner.execute("ALTER TABLE label DISABLE TRIGGER USER")
    assert await apply(deployment, issues()) == "needs_sync"
    assert await apply(deployment, issues(), adds_only=False) == "restore"


async def test_a_capture_is_removed_only_with_the_option_and_no_replica_recreates_it(
    deployment: Deployment, shop: Shop
):
    await deployment.sync(issues())
    assert "not configured: sales" in (await deployment.sync({})).out
    results = [await deployment.run("sync", "--drop-capture", "sales") for _ in range(2)]
    assert [(each.code, "removed the capture" in each.out) for each in results] == [(0, True), (0, False)]
    assert await apply(deployment, issues()) == "needs_sync"
    assert fetch_value(shop.admin, "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'issue'::regclass") == 0
    assert await apply(deployment, issues(), adds_only=False) == "create"


async def test_the_tenant_is_neither_dropped_nor_changed(deployment: Deployment):
    await deployment.sync(issues(tenant="repository"))
    results = [await apply(deployment, each, adds_only=False) for each in (issues(), issues(tenant="title"))]
    assert results == ["rejected", "needs_option"]


async def test_a_name_changes_its_kind_only_after_the_suggested_removal(deployment: Deployment):
    table = {"sales": {"table": "app.issue", "columns": ["id"]}}
    await deployment.sync(table)
    for captures, name in ((issues(), "app.issue"), (table, "sales")):
        blocked = await deployment.sync(captures)
        assert (blocked.code, f"`relay capture remove {name}`" in blocked.err) == (0, True)
        assert (await deployment.run("capture", "remove", name, "--user", "capture_owner")).code == 0
        assert "created the capture sales" in (await deployment.run("sync")).out


async def test_check_compares_templates_with_the_querys_columns(deployment: Deployment):
    await deployment.sync(issues())
    requests = {"sales.updated": {"body": {"name": "{$.titel}"}}}
    content = {"destinations": {"search": SEARCH | {"requests": requests}}, "captures": issues()}
    deployment.file.write_text(json.dumps(content))
    assert "did you mean $.title?" in (await deployment.run("check")).out
    offline = await deployment.run("check", "--offline")
    assert (offline.code, "their sources and their columns (sales)" in offline.out) == (0, True)


class TestLocks:
    WAITING = "SELECT count(*) FROM pg_locks WHERE relation = %s::regclass AND NOT granted"

    async def test_no_source_is_locked_during_the_wait_for_another(self, deployment: Deployment, shop: Shop):
        with shop.writer.transaction():
            shop.writer.execute("INSERT INTO label VALUES (1)")
            syncing = asyncio.ensure_future(apply(deployment, issues(), adds_only=False))
            await eventually(lambda: fetch_value(shop.admin, self.WAITING, "label"))
            shop.writer.execute("LOCK issue, comment, issue_label, repository NOWAIT")
        assert await syncing == "create"

    async def test_a_replica_resumes_after_a_busy_source(self, deployment: Deployment, shop: Shop):
        with shop.writer.transaction():
            shop.writer.execute("INSERT INTO label VALUES (1)")
            assert (await apply(deployment, issues()), stored(shop)[0]) == ("busy", "lost")
        assert (await apply(deployment, issues()), stored(shop)[0]) == ("restore", "active")

    async def test_locking_partitions_makes_no_transaction_a_deadlock_victim(self, deployment: Deployment, shop: Shop):
        shop.owner.execute(PARTITIONED)
        shop.admin.execute(f"ALTER DATABASE {shop.admin.info.dbname} SET deadlock_timeout = '100ms'".encode())
        writer, captures = shop.connect("capture_writer"), issues(query="TABLE orders", sources={"app.orders": "id"})
        with writer.transaction():
            writer.execute("INSERT INTO high (id) VALUES (100)")
            syncing = asyncio.ensure_future(apply(deployment, captures, adds_only=False))
            await eventually(lambda: fetch_value(shop.admin, self.WAITING, "high"))
            # After the sync's own deadlock check, only the writer could find the cycle.
            await asyncio.to_thread(writer.execute, "SELECT pg_sleep(0.2); INSERT INTO low (id) VALUES (1)")
        assert await syncing == "create"


async def test_changed_links_and_a_renamed_source_leave_only_the_new_triggers(deployment: Deployment, shop: Shop):
    query = "SELECT id FROM issue"
    await deployment.sync(issues(query=query, sources={"app.issue": "id", "app.label": "id", "app.comment": "id"}))
    shop.owner.execute("ALTER TABLE label RENAME TO tag")
    captures = issues(query=query, sources={"app.issue": "id", "app.comment": "issue_id"})
    assert await apply(deployment, captures, adds_only=False) == "change"
    shop.writer.execute("INSERT INTO tag VALUES (1); INSERT INTO comment (issue_id) VALUES (7)")
    notes = shop.admin.execute("SELECT source, column_name FROM outbox.capture_note").fetchall()
    assert (stored(shop)[0], notes) == ("active", [("app.comment", "issue_id")])


async def test_a_sync_gives_a_new_partition_its_truncate_trigger(deployment: Deployment, shop: Shop):
    shop.owner.execute(PARTITIONED)
    captures = issues(query="TABLE orders", sources={"app.orders": "id"})
    await apply(deployment, captures)
    shop.owner.execute("CREATE TABLE later PARTITION OF orders DEFAULT")
    assert [await apply(deployment, captures, adds_only=False) for _ in range(2)] == ["restore", "keep"]
    shop.owner.execute("TRUNCATE later")
    assert shop.admin.execute("SELECT source FROM outbox.capture_note").fetchall() == [(None,)]


class TestCheckOfAFailingQuery:
    @pytest.fixture(autouse=True)
    async def _served(self, deployment: Deployment, shop: Shop, _tracker: None) -> AsyncIterator[None]:
        await apply(deployment, issues())
        shop.admin.execute(LIVE_REPLICA)
        yield
        shop.admin.execute("DELETE FROM outbox.replica")

    async def levels(self, deployment: Deployment) -> list[str]:
        return [level for level, sentence in await deployment.problems() if "is failing" in sentence]

    def break_query(self, shop: Shop) -> None:
        shop.owner.execute("ALTER TABLE issue RENAME title TO subject; UPDATE issue SET subject = 'new'")
        shop.admin.execute("SELECT outbox.refresh_capture('sales')")

    async def test_fails_unless_the_file_corrects_the_query(self, deployment: Deployment, shop: Shop):
        self.break_query(shop)
        assert await self.levels(deployment) == ["fault"]
        deployment.declare(issues(query=ISSUE_QUERY.replace("i.title", "i.subject AS title")))
        assert await self.levels(deployment) == ["warning"]

    async def test_warns_if_no_replica_could_clear_the_error(self, deployment: Deployment, shop: Shop):
        self.break_query(shop)
        shop.admin.execute("DELETE FROM outbox.replica")
        assert await self.levels(deployment) == ["warning"]

    async def test_warns_if_a_migration_may_have_fixed_the_query(self, deployment: Deployment, shop: Shop):
        self.break_query(shop)
        shop.owner.execute("ALTER TABLE issue RENAME subject TO title")
        assert await self.levels(deployment) == ["warning"]

    async def test_warns_after_a_lock_timeout(self, deployment: Deployment, shop: Shop):
        shop.owner.execute("UPDATE issue SET title = 'new'")
        with shop.owner.transaction(), shop.admin.transaction():
            shop.owner.execute("LOCK issue")
            shop.admin.execute("SET LOCAL lock_timeout = '10ms'; SELECT outbox.refresh_capture('sales')")
        assert await self.levels(deployment) == ["warning"]
