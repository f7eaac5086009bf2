"""A Django project with the code of docs/produce/django.md, on a PostgreSQL server without the relay's roles."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import make_conninfo

from relay.database.schema.migration import load_migrations
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries

PAGE = "docs/produce/django.md"
LATEST = len(load_migrations())
_DATABASES = """
DATABASES = {{"default": {{
    "ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": {port}, "NAME": "shop", "USER": "owner",
}}}}
"""
_SETTINGS = """
SECRET_KEY = "test"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["shop"]
"""
_MIGRATION = """
from django.db import migrations, models
from outbox_producer.django import enqueue

class Migration(migrations.Migration):
    dependencies = {dependencies}
    operations = [{operations}]
"""
_CREATE_ORDER = """migrations.CreateModel("Order", [
    ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
    ("status", models.TextField(default="new")),
])"""


@pytest.fixture(scope="module")
def _cluster() -> Iterator[Postgres]:
    with (
        new_sandbox() as sandbox,
        Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True, quick_sessions=True) as cluster,
    ):
        yield cluster


@pytest.fixture
def server(_cluster: Postgres) -> Postgres:
    """A server with an empty database `shop`, whose owner `owner` can create databases but not roles."""
    with psycopg.connect(_cluster.dsn(), autocommit=True) as admin:
        for (name,) in admin.execute("SELECT datname FROM pg_database WHERE datname !~ '^(template|postgres)'"):
            admin.execute(sql.SQL("DROP DATABASE {} WITH (FORCE)").format(sql.Identifier(name)))
        admin.execute("DROP ROLE IF EXISTS owner, outbox_producer, outbox_relay, outbox_reader")
        admin.execute("CREATE ROLE owner LOGIN CREATEDB")
        admin.execute("CREATE DATABASE shop OWNER owner")
    return _cluster


@dataclass
class Project:
    """A Django project whose commands run with the interpreter `python`, with `path` added to PYTHONPATH."""

    folder: Path
    server: Postgres
    python: str = sys.executable
    path: list[Path] = field(default_factory=list)

    def create(self) -> Project:
        """Writes minimal settings and the app `shop`."""
        self.configure(_SETTINGS + self.database_settings() + snippet(PAGE, "settings"))
        self.append("shop/__init__.py", "")
        self.append("shop/migrations/__init__.py", "")
        self.append("shop/models.py", snippet(PAGE, "models"))
        self.append("shop/tests.py", snippet(PAGE, "tests"))
        self.add_migration(_CREATE_ORDER)
        return self

    def database_settings(self) -> str:
        return _DATABASES.format(port=self.server.port)

    def append(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.folder / name).open("a") as file:
            file.write(f"{text}\n")

    def configure(self, settings: str) -> None:
        self.append("config/settings.py", settings)

    def add_cases(self) -> None:
        """Adds the Django tests in cases.py."""
        self.append("shop/test_cases.py", Path(__file__).with_name("cases.py").read_text())

    def add_migration(self, operations: str) -> None:
        last = len(list(self.folder.glob("shop/migrations/0*.py")))
        text = _MIGRATION.format(dependencies=[("shop", f"{last:04}")] if last else [], operations=operations)
        self.append(f"shop/migrations/{last + 1:04}.py", text)

    @contextlib.contextmanager
    def start(self, *arguments: str, module: str = "django") -> Iterator[subprocess.Popen[str]]:
        path = os.pathsep.join([*map(str, self.path), os.environ.get("PYTHONPATH", "")])
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
        with subprocess.Popen(
            [self.python, "-m", module, *arguments],
            cwd=self.folder,
            env=environment | {"DJANGO_SETTINGS_MODULE": "config.settings", "PYTHONPATH": path},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def manage(self, *arguments: str, module: str = "django", code: int = 0) -> str:
        """Runs a management command, checks its exit code and returns its output."""
        with self.start(*arguments, module=module) as process:
            output, _ = process.communicate()
        assert process.returncode == code, output
        return output

    def dsn(self, user: str = "owner") -> str:
        return make_conninfo(self.server.dsn("shop"), user=user)

    def query(self, statements: str, database: str = "shop") -> list[Any]:
        """Runs SQL as the superuser and returns the first column."""
        with psycopg.connect(self.server.dsn(database), autocommit=True) as connection:
            cursor = connection.execute(statements.encode())
            return [row[0] for row in cursor] if cursor.description else []

    def version(self, database: str = "shop") -> int | None:
        """Returns the version of the outbox schema, if it is installed."""
        if self.query("SELECT to_regclass('outbox.migration')", database) == [None]:
            return None
        return self.query("SELECT max(version) FROM outbox.migration", database)[0]
