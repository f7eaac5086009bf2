"""Fixtures for replicas with and without trace export."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation
from tests.support.telemetry.collector import Collector


@pytest.fixture
async def collector() -> AsyncIterator[Collector]:
    """An OTLP collector that accepts exports unless the test makes it fail or hang."""
    async with Collector() as collector:
        yield collector


@pytest.fixture
async def untraced(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """An installation whose replicas have no OpenTelemetry variables."""
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()


@pytest.fixture
def traced(untraced: Installation, collector: Collector) -> Installation:
    """An installation whose replicas export traces to the collector every 50 ms."""
    untraced.environment |= {
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint,
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_BSP_SCHEDULE_DELAY": "50",
    }
    return untraced
