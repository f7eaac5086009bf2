"""Drains a backlog with many versions of each entity, with and without `latest_only`."""

import time

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import DESTINATION, PAYLOAD, connect, fetch_row, truncate_outbox
from tests.support.installation import Installation
from tests.support.waiting import eventually

_INSERT = b"""
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'bench', 'price', entity, %s::json
  FROM generate_series(1, %s) version, generate_series(1, %s) entity
 ORDER BY version, entity
"""
# The newest job of each entity is delivered last.
_NEWEST_LEFT = "SELECT count(*) FROM outbox.job WHERE id > %s AND status <> 'done'"


async def drain(installation: Installation, entities: int, versions: int, **rule: object) -> dict[str, float]:
    """Returns the request count and the seconds from replica start until every entity's latest state is delivered."""
    with connect(installation.dsn) as connection, receiver(0) as url:
        truncate_outbox(connection)
        connection.execute(_INSERT, (PAYLOAD, versions, entities))
        connection.execute("VACUUM (ANALYZE) outbox.job")
        (last_id,) = fetch_row(connection, "SELECT max(id) FROM outbox.job")
        async with running_replica(installation, {DESTINATION: {"url": url, **rule}}):
            began_s = time.monotonic()
            await eventually(
                lambda: fetch_row(connection, _NEWEST_LEFT, last_id - entities) == (0,), within_s=None, every_s=0.2
            )
            return {"seconds": round(time.monotonic() - began_s, 1), "requests": fetch_arrivals(url)[0]}


async def measure(*, entities: int = 1_000, versions: int = 1_000) -> Figures:
    """Drains the backlog with and without `latest_only`, and prints the results."""
    async with temp_installation() as installation:
        latest = await drain(installation, entities, versions, latest_only=["price"])
        print(f"with latest_only: {latest}", flush=True)
        every = await drain(installation, entities, versions)
        print(f"without latest_only: {every}")
    return {"entities": entities, "versions": versions, "latest_only": latest, "every_version": every}
