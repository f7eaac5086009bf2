"""Reads the log records that the relay has written in the test process."""

import logging

import pytest


def relay_records(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    """Returns only the `relay` logger's records, as the shared event loop may log an earlier test's error any time."""
    return [each for each in caplog.records if each.name == "relay"]
