"""The Django app with other management commands, and with multiple databases."""

import json

import pytest

from tests.support.django_app.project import LATEST, Project

pytestmark = pytest.mark.long

PAY = "from shop.models import Order; Order.objects.create().pay()"
DATABASES = """
DATABASES["other"] = DATABASES["default"] | {"NAME": "other"}
DATABASES["excluded"] = DATABASES["default"] | {"NAME": "excluded"}
DATABASES["mirror"] = DATABASES["default"] | {"TEST": {"MIRROR": "default"}}
DATABASES["lite"] = {"ENGINE": "django.db.backends.sqlite3", "NAME": "lite.db"}

class Router:
    def allow_migrate(self, db, app_label, **hints):
        return (db, app_label) != ("excluded", "outbox_producer")

DATABASE_ROUTERS = [Router()]
"""
USING = """
from django.db import NotSupportedError, connections, transaction
from django.test import TransactionTestCase
from outbox_producer.django import enqueue

class Using(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        with connections["other"].cursor() as cursor:
            cursor.execute("SELECT id FROM outbox.job")
            assert cursor.fetchall() == []

    def test_a_job_joins_the_transaction_of_its_database(self):
        with enqueued_jobs() as default, enqueued_jobs(using="other") as other:
            enqueue("committed", {}, using="other")
            with transaction.atomic(using="other"):
                enqueue("rolled_back", {}, using="other")
                transaction.set_rollback(True, using="other")
        assert (default, [job.topic for job in other]) == ([], ["committed"])

    def test_sqlite_is_rejected(self):
        with self.assertRaisesMessage(NotSupportedError, "'lite' is SQLite"):
            enqueue("a", {}, using="lite")
"""


def test_makemigrations_finds_no_changes(project: Project) -> None:
    assert "No changes detected" in project.manage("makemigrations", "--check")


def test_migrate_plan_does_not_install_the_schema(project: Project) -> None:
    project.manage("migrate", "--plan")
    assert project.version() is None


def test_dumpdata_omits_jobs(project: Project) -> None:
    project.manage("migrate")
    project.manage("shell", "-c", PAY)
    assert [row["model"] for row in json.loads(project.manage("dumpdata", "--all"))] == ["shop.order"]


def test_first_job_id_exceeds_32_bits(project: Project) -> None:
    project.manage("migrate")
    project.manage("shell", "-c", PAY)
    assert project.query("SELECT id > 2 ^ 32 FROM outbox.job") == [True]


@pytest.mark.parametrize("command", ["flush --no-input", "migrate shop zero", "test"])
def test_flush_reverse_migration_and_test_commands_keep_existing_jobs(project: Project, command: str) -> None:
    project.add_cases()
    project.manage("migrate")
    project.manage("shell", "-c", PAY)
    project.manage(*command.split())
    assert project.query("SELECT topic FROM outbox.job") == ["order.paid"]


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_tests_run_in_parallel(project: Project, method: str) -> None:
    project.add_cases()
    project.configure(f"import multiprocessing; multiprocessing.set_start_method({method!r}, force=True)")
    assert "Cloning test database" in project.manage("test", "--parallel=2")


def test_test_database_can_be_reused_with_keepdb(project: Project) -> None:
    project.add_cases()
    for _ in range(2):
        project.manage("test", "--keepdb")


def test_tests_are_isolated_when_a_migration_captures_a_table(project: Project) -> None:
    project.add_cases()
    project.add_migration("""migrations.RunSQL("SELECT outbox.capture('shop_order', topic => 'orders')")""")
    project.manage("test", "shop.test_cases")


def test_only_the_selected_and_allowed_postgresql_database_is_migrated(project: Project) -> None:
    project.configure(DATABASES)
    project.query("CREATE DATABASE other OWNER owner")
    project.query("CREATE DATABASE excluded OWNER owner")
    for alias in ("other", "excluded", "lite"):
        assert project.manage("migrate", "--database", alias, "--verbosity=0") == ""
    assert [project.version(name) for name in ("shop", "other", "excluded")] == [None, LATEST, None]


def test_using_argument_selects_the_database(project: Project) -> None:
    project.configure(DATABASES)
    project.append("shop/tests.py", USING)
    assert "Ran 3 tests" in project.manage("test")
