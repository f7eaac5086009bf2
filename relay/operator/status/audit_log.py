"""Reads the audit log, outbox.operation. The statement that makes a change also writes its entry."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from relay.database.connection.pool import Database
from relay.errors import InvalidFieldError
from relay.model.endpoints import ALL_ENDPOINTS


@dataclass(frozen=True, slots=True)
class Operation:
    """One entry of the audit log: what `actor`, a person or a replica, did to a job or a destination.

    The keys of `detail` depend on the verb: `why`, `was`, `marked`, `topics`, `generation` …
    """

    id: int
    at: datetime
    actor: str
    verb: str
    destination: str | None
    job_id: int | None
    detail: Mapping[str, object]


async def audit_log(database: Database, *, destination: str | None, job_id: int | None, limit: int) -> list[Operation]:
    """Returns at most `limit` entries, newest first. None matches everything."""
    if destination == ALL_ENDPOINTS:  # it would be compared as a name, and match nothing
        raise InvalidFieldError(
            "destination", f"the audit log cannot be filtered by {ALL_ENDPOINTS}; name one endpoint"
        )
    filters = {"destination": destination, "job_id": job_id, "limit": limit}
    [rows] = await database.transact(("operations", filters))
    return [row.into(Operation) for row in rows]
