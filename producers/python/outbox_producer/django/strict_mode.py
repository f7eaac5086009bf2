"""Applies the setting OUTBOX_TEST_STRICT_MODE to the project's test databases."""

import sys
from typing import Any

from django.conf import settings

from outbox_producer.django.database import run, statement


def apply_test_strict_mode(connection: Any) -> None:
    """Sets the strict mode, but only under a test runner, because production usually shares the settings file."""
    mode = getattr(settings, "OUTBOX_TEST_STRICT_MODE", None)
    # setup_test_environment sets this attribute. Django has no public way to tell that tests are running.
    test_state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    if mode is not None and hasattr(test_state, "saved_data"):
        run(connection, statement("set_strict_mode"), {"mode": str(mode)})
