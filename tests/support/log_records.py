"""What the relay has logged in the test's own process."""

import logging

import pytest


def relay_records(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    """Leaves out other loggers: all tests share one event loop, which can report on an earlier test at any time."""
    return [each for each in caplog.records if each.name == "relay"]
