"""The Django app's main paths. The other files in this directory run nightly."""

import json
from pathlib import Path

from outbox_producer.django.bundle import Bundle
from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from tests.support.django_app.project import LATEST, Project

EXCLUDING_ROUTER = """
class Router:
    def allow_migrate(self, db, app_label, **hints):
        return app_label == "shop"

DATABASE_ROUTERS = [Router()]
"""
MIGRATE_TWICE = """
from django.core.management import call_command
call_command("migrate", verbosity=0)
call_command("migrate", verbosity=0)
"""


def test_project_passes_its_tests_without_permission_to_create_roles(project: Project) -> None:
    project.add_cases()
    assert "Ran 22 tests" in project.manage("test")


async def test_older_schema_is_upgraded(project: Project) -> None:
    await migrate(project.dsn(), load_migrations()[:9])
    assert f"from version 9 to {LATEST}" in project.manage("migrate")
    assert await migrate(project.dsn()) == []


def test_migrate_warns_once_if_routers_exclude_every_database(project: Project) -> None:
    project.configure(EXCLUDING_ROUTER)
    assert project.manage("shell", "-c", MIGRATE_TWICE).count("Warning: DATABASE_ROUTERS") == 1
    assert project.version() is None


def test_wheel_contains_the_documented_script_for_every_version(unpacked_wheel: Path) -> None:
    bundle = Bundle(**json.loads((unpacked_wheel / "outbox_producer/django/bundle.json").read_text()))
    different = [
        (after, one_login)
        for after in range(LATEST)
        for one_login in (False, True)
        if bundle.script(after, one_login=one_login, schema_exists=False) != build_script(after, one_login=one_login)
    ]
    assert different == []


def test_every_migration_is_transactional_as_the_django_app_requires() -> None:
    assert [each.name for each in load_migrations() if not each.transactional] == []
