"""Helpers that simulate a failing endpoint with jobs in backoff, and run endpoint maintenance tasks."""

import random

from relay.config.sections import RetentionSection
from relay.discards.store import DiscardStore
from relay.endpoints.maintenance import EndpointMaintenance
from relay.endpoints.scope import TenantScope
from tests.support.queries import Connection

PROBING = "UPDATE outbox.endpoint SET failing_since = now(), probing = true, probe_at = '2200-01-01Z'"


async def is_loadable(scope: TenantScope, name: str) -> bool:
    """Whether a replica could load the endpoint for delivery now. A failing endpoint loads only if its probe is due."""
    wanted = {"names": [name], "key_ids": scope.keyring.ids, "probes": 0, "lease_s": 60}
    [loaded] = await scope.database.transact(("endpoint_load", wanted))
    return bool(loaded)


NEW_URL = "http://127.0.0.1:9/repaired"
BACK_OFF = "UPDATE outbox.job SET attempts = 3, claims = 3, run_at = now() + interval '6 h'"


async def fill(connection: Connection, jobs: int) -> None:
    insert = "INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', 'order.paid', '{}'"
    await connection.execute(f"{insert} FROM generate_series(1, %s)".encode(), (jobs,))
    await connection.execute(BACK_OFF)


def make_maintenance(scope: TenantScope) -> EndpointMaintenance:
    """Returns the replica component that runs deferred endpoint maintenance tasks."""
    discards = DiscardStore(scope.database, on_discarded=lambda _: None)
    return EndpointMaintenance(
        scope.database, discards, scope.policy, RetentionSection, actor="r1", rng=random.Random(1)
    )


async def run_maintenance(replica: EndpointMaintenance) -> None:
    while await replica.run_tasks() == 0:
        pass
