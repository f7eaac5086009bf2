"""Evaluates a filter on stored jobs. Their payloads are read a few megabytes at a time, outside of any transaction."""

from collections.abc import Sequence

from relay.database.connection.pool import Database
from relay.model.filter import Filter
from relay.rules.matching.filters import evaluate

_MAX_BATCH_BYTES = 4 << 20


async def evaluate_filter(database: Database, payload_filter: Filter, ids: Sequence[int]) -> dict[int, bool | None]:
    """Returns for each job whether it passes the filter; None if its payload cannot be evaluated, or is gone."""
    found: dict[int, bool | None] = {}
    while ids:
        [rows] = await database.transact(("payloads", {"ids": list(ids), "max_bytes": _MAX_BATCH_BYTES}))
        found |= {job_id: evaluate(payload_filter, body or b"") for job_id, body in rows}
        ids = ids[len(rows) :]
    return found
