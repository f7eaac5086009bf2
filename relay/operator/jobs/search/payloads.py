"""Searches payloads by a JSON path."""

from collections.abc import Sequence

from relay.database.connection.errors import INVALID_VALUE_ERRORS, UNKNOWN_VARIABLE_ERROR
from relay.database.connection.pool import Database


async def matching_payloads(database: Database, ids: Sequence[int], path: str) -> list[int]:
    """Returns the ids whose payload matches the path, in the given order. Raises ValueError for an invalid path."""
    try:
        await database.transact(("json_path", {"path": path}))
    except INVALID_VALUE_ERRORS as error:
        reason = str(error).splitlines()[0]
        raise ValueError(f"payload: not a JSON path such as $.customer.id == 42: {reason}") from error
    matches, batches = set[int](), [ids] if ids else []
    while batches:
        batch = batches.pop()
        try:
            [rows] = await database.transact(("payload_matches", {"ids": list(batch), "path": path}))
            matches.update(job_id for (job_id,) in rows)
        except UNKNOWN_VARIABLE_ERROR as error:
            raise ValueError(
                'payload: variables such as $x are not supported; write $.x for a field, or "$x" for a string'
            ) from error
        except INVALID_VALUE_ERRORS:
            # PostgreSQL cannot search some JSON, such as text with \u0000. Bisect the batch to isolate such payloads,
            # and treat them as not matching.
            middle = len(batch) // 2
            batches += [batch[:middle], batch[middle:]] if middle else []
    return [job_id for job_id in ids if job_id in matches]
