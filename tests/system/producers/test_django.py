"""The examples in docs/produce/django.md, and installing the schema through a Django migration."""

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import django
import pytest
from django.conf import settings
from django.db import connections, transaction
from django.db.migrations.autodetector import MigrationAutodetector
from django.db.migrations.graph import MigrationGraph
from django.db.migrations.questioner import MigrationQuestioner
from django.db.migrations.state import ModelState, ProjectState
from psycopg.conninfo import conninfo_to_dict

from outbox_producer import Job
from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.upgrade import build_script
from tests.support.doc_examples.producers import (
    COMMIT_ERROR,
    CREATED,
    TRACEPARENT,
    assert_created,
    assert_paid,
    jobs,
    tenants,
)
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver, status
from tests.system.producers.drivers import exec_page


@pytest.fixture(scope="module")
def fresh(postgres: Postgres) -> str:
    """The DSN of a database without the outbox schema."""
    return postgres.create_database("django")


@pytest.fixture(scope="module", autouse=True)
def _configured(_shop: str, fresh: str) -> None:
    settings.configure(DATABASES={"default": database(_shop) | {"USER": "shop_app"}, "fresh": database(fresh)})
    django.setup()


@pytest.fixture(scope="module")
def page(_configured: None) -> dict[str, Any]:
    """The names defined by the documented code. The code runs once, because Django rejects redefined models."""
    found: dict[str, Any] = {"__name__": "django"}
    exec("\n".join(snippet("docs/produce/django.md", name) for name in ("model", "bulk")), found)  # noqa: S102
    return found


def database(dsn: str) -> dict[str, Any]:
    """Returns a connection string as Django's settings."""
    parts = conninfo_to_dict(dsn)
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": parts["dbname"],
        "USER": parts["user"],
        "HOST": parts["host"],
        "PORT": parts["port"],
    }


@pytest.mark.usefixtures("shop")
def test_django_example_inserts_jobs_in_the_applications_transaction(shop_owner: str, page: dict[str, Any]) -> None:
    try:
        page["pay"](42, "19.99", TRACEPARENT)
        with pytest.raises(django.db.Error, match=COMMIT_ERROR):
            page["pay"](13, "19.99")
        assert_paid(shop_owner)
        page["create"](CREATED)
    finally:
        connections.close_all()
    assert_created(shop_owner)


@pytest.mark.usefixtures("shop")
def test_model_finds_inserted_jobs(page: dict[str, Any]) -> None:
    with contextlib.closing(connections["default"]):
        assert not page["Job"].objects.exists()
        page["pay"](42, "19.99")
        assert page["Job"].objects.exists()


@pytest.mark.usefixtures("shop")
def test_model_writes_the_tenant(shop_owner: str, page: dict[str, Any]) -> None:
    with contextlib.closing(connections["default"]):
        page["pay"](42, "19.99", tenant="acme")
    assert tenants(shop_owner) == ["acme", "acme"]


@pytest.mark.usefixtures("shop")
def test_failing_on_commit_callback_loses_the_event_but_commits_the_order(
    shop_owner: str, page: dict[str, Any]
) -> None:
    def fail(_: int) -> None:
        raise ConnectionError

    def pay() -> None:
        with transaction.atomic():
            page["Order"].objects.filter(pk=42).update(status="paid")
            transaction.on_commit(lambda: fail(42))

    try:
        with pytest.raises(ConnectionError):
            pay()
        assert page["Order"].objects.get(pk=42).status == "paid"
    finally:
        connections.close_all()
    assert jobs(shop_owner) == []


@pytest.mark.usefixtures("shop")
def test_rollback_of_a_nested_atomic_block_discards_the_order_change_and_its_job(
    shop_owner: str, page: dict[str, Any]
) -> None:
    try:
        with page["transaction"].atomic():
            with contextlib.suppress(ConnectionError), page["transaction"].atomic():
                page["pay"](42, "19.99")
                raise ConnectionError
            page["create"](CREATED[:1])
        assert page["Order"].objects.get(pk=42).status == "new"
    finally:
        connections.close_all()
    assert {job[2] for job in jobs(shop_owner)} == {f"orders:{CREATED[0]}"}


async def test_django_migration_example_installs_the_schema(fresh: str, tmp_path: Path) -> None:
    (tmp_path / "outbox.sql").write_text(build_script())
    page: dict[str, Any] = {"__file__": str(tmp_path / "0001_outbox.py"), "__name__": "0001_outbox"}
    exec(snippet("schema/README.md", "django"), page)  # noqa: S102
    # Django rejects synchronous calls in a thread with a running event loop.
    await asyncio.to_thread(apply, page["Migration"])
    assert (await compare_schema_version(fresh)).status == "same"
    assert await migrate(fresh) == []


def apply(migration: Any) -> None:
    """Applies a migration as `manage.py migrate` does."""
    with contextlib.closing(connections["fresh"]) as connection, connection.schema_editor(atomic=True) as editor:
        migration("0001_outbox", "shop").apply(ProjectState(), editor)


async def test_django_wakes_after_the_outermost_commit(shop_owner: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with Receiver(responder=status(202)) as relay:
        monkeypatch.setenv("OUTBOX_URL", relay.url(""))
        monkeypatch.setenv("WAKE_TOKEN", "the-token-that-only-wakes")
        waking = exec_page("waking")

        def write() -> None:
            with contextlib.closing(connections["default"]), transaction.atomic():
                connections["default"].cursor().execute("DELETE FROM orders WHERE id = 42")
                waking["with_django"](Job("order.deleted", "{}", destination="billing"))
                assert (waking["waker"].flush(30), relay.arrivals) == (True, [])

        await asyncio.to_thread(write)
        assert [each.path for each in await relay.wait_for(1)] == ["/wake/north"]
    assert len(jobs(shop_owner)) == 1


def test_migration_generated_for_the_job_model_runs_no_sql(page: dict[str, Any]) -> None:
    wanted = ProjectState()
    wanted.add_model(ModelState.from_model(page["Job"]))
    detector = MigrationAutodetector(ProjectState(), wanted, MigrationQuestioner(specified_apps={"shop"}))
    [migration] = detector.changes(MigrationGraph())["shop"]
    with connections["fresh"].schema_editor(collect_sql=True) as editor:
        migration.apply(ProjectState(), editor, collect_sql=True)
    assert [line for line in editor.collected_sql if not line.startswith("--")] == []
