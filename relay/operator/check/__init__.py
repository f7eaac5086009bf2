"""`relay check`: finds everything that would keep a replica from working, before it starts."""

from collections.abc import AsyncIterator
from pathlib import Path

from relay.config import load
from relay.errors import ConfigError
from relay.operator.check.configuration import check_configuration, faults_of
from relay.operator.check.database import check_database
from relay.operator.check.finding import Finding


async def check(path: Path | None, *, compare_schema: bool = False) -> AsyncIterator[Finding]:
    """Runs the checks in order, and skips those that an earlier fault makes impossible.

    `compare_schema` also compares every object in schema outbox with the migrations.
    """
    try:
        settings = load(path)
    except ConfigError as error:
        for finding in faults_of(error):
            yield finding
        return
    found, destinations = check_configuration(settings)
    for finding in found:
        yield finding
    async for finding in check_database(settings, destinations, compare_schema=compare_schema):
        yield finding
