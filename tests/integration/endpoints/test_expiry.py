"""Endpoint maintenance discards endpoint jobs that have waited too long."""

import pytest

from relay.endpoints.scope import TenantScope
from tests.integration.endpoints.failing import make_maintenance
from tests.support.endpoints.rows import create_endpoint, job
from tests.support.queries import Connection, rows


async def test_expiry_discards_old_endpoint_jobs_in_batches_and_keeps_recent_jobs(
    acme: TenantScope, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.endpoints.maintenance._BATCH_SIZE", 2)
    await create_endpoint(acme)
    for _ in range(3):
        await job(connection, "acme", {"created_at": "now() - interval '10 years'"})
    await job(connection, "acme")
    replica, statuses = make_maintenance(acme), "SELECT status FROM outbox.job ORDER BY id"
    await replica.expire()
    assert await rows(connection, statuses) == [("discarded",)] * 2 + [("pending",)] * 2
    await replica.expire()
    assert await rows(connection, statuses) == [("discarded",)] * 3 + [("pending",)]
