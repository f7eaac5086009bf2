"""Searches payloads by a JSON path."""

from collections.abc import Sequence
from typing import NamedTuple

from relay.database.connection.errors import INVALID_VALUE_ERRORS, UNKNOWN_VARIABLE_ERROR
from relay.database.connection.pool import Database


class PayloadMatches(NamedTuple):
    """The jobs whose payload matches, and the jobs that cannot be searched, both in the order of the given ids."""

    ids: list[int]
    unsearched_ids: list[int]


async def matching_payloads(database: Database, ids: Sequence[int], path: str) -> PayloadMatches:
    """Searches the payloads of these jobs. Raises ValueError for an invalid path."""
    try:
        await database.transact(("json_path", {"path": path}))
    except INVALID_VALUE_ERRORS as error:
        reason = str(error).splitlines()[0]
        raise ValueError(f"payload: not a JSON path such as $.customer.id == 42: {reason}") from error
    matches, unsearched, batches = set[int](), set[int](), [ids] if ids else []
    replace_escapes = False  # replacing is slower, and few batches need it
    while batches:
        batch = batches.pop()
        try:
            parameters = {"ids": list(batch), "path": path, "replace_escapes": replace_escapes}
            [rows] = await database.transact(("payload_matches", parameters))
            for job_id, is_binary in rows:
                (unsearched if is_binary else matches).add(job_id)
        except UNKNOWN_VARIABLE_ERROR as error:
            raise ValueError(
                'payload: variables such as $x are not supported; write $.x for a field, or "$x" for a string'
            ) from error
        except INVALID_VALUE_ERRORS:
            if not replace_escapes:
                replace_escapes = True
                batches.append(batch)
            elif middle := len(batch) // 2:
                # Bisect the batch to isolate JSON that jsonb cannot represent, such as the number 1e999999.
                batches += [batch[:middle], batch[middle:]]
            else:
                unsearched.update(batch)
    return PayloadMatches([each for each in ids if each in matches], [each for each in ids if each in unsearched])
