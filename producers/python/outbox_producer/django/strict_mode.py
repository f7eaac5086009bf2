"""Applies the setting OUTBOX_TEST_STRICT_MODE to the project's test databases."""

import sys
from typing import Any

from django.conf import settings

from outbox_producer.django.database import run, statement


def apply_test_strict_mode(connection: Any) -> None:
    """Sets the strict mode, but only in a test database, because production usually shares the settings file."""
    mode = getattr(settings, "OUTBOX_TEST_STRICT_MODE", None)
    if mode is not None and _is_test_database(connection.settings_dict):
        run(connection, statement("set_strict_mode"), {"mode": str(mode)})


def _is_test_database(database: dict[str, Any]) -> bool:
    # setup_test_environment sets this attribute. Django has no public way to tell that tests are running.
    test_state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    # Tests can also run against an existing database. Parallel workers add a suffix to the test database's name.
    prefix = database["TEST"]["NAME"] or "test_"
    return hasattr(test_state, "saved_data") and str(database["NAME"]).startswith(prefix)
