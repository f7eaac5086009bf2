"""Connects the app to `manage.py migrate` and to Django's test cases.

The app uses signals instead of Django migrations, because outbox.migration already records the schema version and
`relay migrate` also advances it. Signals also run when migrations are disabled, and have nothing to reverse.
"""

import functools
import sys
from collections.abc import Sequence
from typing import Any

from django.apps import AppConfig
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate

from outbox_producer.django.isolation import isolate_tests
from outbox_producer.django.routing import APP_LABEL, is_outbox_allowed, needs_routing_warning
from outbox_producer.django.schema import install
from outbox_producer.django.strict_mode import apply_test_strict_mode

#: Django's migration plan: a list of (migration, is_backwards) pairs.
Plan = Sequence[tuple[Any, bool]]


class OutboxConfig(AppConfig):  # type: ignore[misc]  # Django has no type annotations
    name = "outbox_producer.django"
    label = APP_LABEL
    verbose_name = "Outbox"

    def ready(self) -> None:
        pre_migrate.connect(_before_migrations, sender=self)
        post_migrate.connect(_after_migrations, sender=self)
        # The test runner is loaded after the apps, but before it connects to the test database.
        connection_created.connect(isolate_tests)


def _before_migrations(plan: Plan | None = None, **options: Any) -> None:
    """Installs the schema first, so that any migration can enqueue jobs or capture a table."""
    if not any(backwards for _, backwards in plan or ()) and not _applies_script(plan):
        _install(**options)


def _after_migrations(plan: Plan | None = None, **options: Any) -> None:
    if _applies_script(plan):
        _install(**options)
    if is_outbox_allowed(options["using"]):
        apply_test_strict_mode(connections[options["using"]])


def _applies_script(plan: Plan | None) -> bool:
    """Whether the plan runs a `relay migrate --sql` script, which would fail if this app had already applied it."""
    return any(
        "INSERT INTO outbox.migration " in str(getattr(operation, "sql", ""))
        for migration, backwards in plan or ()
        if not backwards
        for operation in migration.operations
    )


def _install(using: str, verbosity: int = 1, stdout: Any = None, **_: Any) -> None:
    def report(message: str) -> None:
        if verbosity:
            output = stdout or sys.stdout
            output.write(f"Outbox: {message}\n")
            output.flush()

    if is_outbox_allowed(using):
        install(connections[using], report, _warn)
    elif needs_routing_warning(connections[using]):
        _warn_once(
            "DATABASE_ROUTERS allow the outbox schema in no PostgreSQL database, so it was not installed. "
            f"With django-tenants, add {OutboxConfig.name!r} to SHARED_APPS. Otherwise, return True from your router's "
            f"allow_migrate for the app label {APP_LABEL!r}, or run `relay migrate`."
        )


def _warn(message: str) -> None:
    sys.stderr.write(f"Warning: {message}\n")


# The test runner migrates every database in one process.
_warn_once = functools.cache(_warn)
