"""The Django app with database routers. tests/release/package covers the router of django-tenants."""

import pytest

from relay.database.schema.migrate import migrate
from tests.support.django_app.project import LATEST, Project

pytestmark = pytest.mark.long

WARNING = "Warning: DATABASE_ROUTERS"
NO_OUTBOX = """
class Router:
    def allow_migrate(self, db, app_label, **hints):
        return app_label != "outbox_producer" or db == "other"

DATABASE_ROUTERS = [Router()]
"""
REPLICA = """
DATABASES["replica"] = DATABASES["default"] | {"OPTIONS": {"options": "-c default_transaction_read_only=on"}}

class Router:
    def db_for_read(self, model, **hints):
        return "replica"

    def allow_migrate(self, db, app_label, **hints):
        return db == "default"

DATABASE_ROUTERS = [Router()]
"""
PAY = """
from outbox_producer.django.testing import enqueued_jobs
from django.db import transaction
from shop.models import Order

with transaction.atomic(), enqueued_jobs() as jobs:
    Order.objects.create().pay()
assert len(jobs) == 1
"""


@pytest.mark.parametrize(
    ("engine", "warns"),
    [("postgresql", False), ("sqlite3", True), ("oracle", True)],
    ids=["postgresql", "sqlite", "missing driver"],
)
def test_only_another_postgresql_database_prevents_the_warning(project: Project, engine: str, *, warns: bool) -> None:
    project.configure(NO_OUTBOX)
    project.configure(f"DATABASES['other'] = DATABASES['default'] | {{'ENGINE': 'django.db.backends.{engine}'}}")
    assert (WARNING in project.manage("migrate")) == warns


async def test_migrate_does_not_warn_about_a_schema_that_is_left_to_relay_migrate(project: Project) -> None:
    await migrate(project.dsn("postgres"))
    project.configure(NO_OUTBOX)
    assert project.manage("migrate", "--verbosity=0") == ""


def test_jobs_are_written_to_and_read_from_the_primary_if_reads_use_a_replica(project: Project) -> None:
    project.configure(REPLICA)
    project.manage("migrate")
    project.manage("shell", "-c", PAY)
    assert (project.version(), project.query("SELECT topic FROM outbox.job")) == (LATEST, ["order.paid"])
