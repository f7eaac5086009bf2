"""Evaluates a filter on stored jobs. Payloads are read in batches of a few megabytes, with no long transaction."""

from collections.abc import Sequence

from relay.database.connection.pool import Database
from relay.model.filter import Filter
from relay.rules.matching.filters import evaluate

_MAX_BATCH_BYTES = 4 << 20


async def evaluate_filter(database: Database, payload_filter: Filter, ids: Sequence[int]) -> dict[int, bool | None]:
    """Returns whether each job passes the filter, by id. None means that the payload cannot be evaluated."""
    results: dict[int, bool | None] = {}
    while ids:
        [rows] = await database.transact(("payloads", {"ids": list(ids), "max_bytes": _MAX_BATCH_BYTES}))
        results |= {job_id: evaluate(payload_filter, body or b"") for job_id, body in rows}
        ids = ids[len(rows) :]
    return results
