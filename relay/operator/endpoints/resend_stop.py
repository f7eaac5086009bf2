"""Stops an endpoint's resends: returns its waiting jobs that were delivered before to `done`.

A resend is not stored as a whole, so this applies to all such jobs, however they were resent.
"""

import math
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass

from relay.database.row import Row
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.endpoints.scope import TenantScope, parse_id_cursor
from relay.engine.lanes import locking as lanes
from relay.operator.endpoints import resending, resending_delivered

#: If an endpoint has this number of unfinished jobs, a stop scans all of the tenant's jobs instead of searching them.
UNFINISHED_CAP = 100_000


@dataclass(frozen=True, slots=True)
class StoppedResend:
    """`stopped` jobs will not be sent again. If `cursor` is not null, pass it in another call to continue.

    `running` jobs were being sent and could not be stopped. If they fail, they are retried until the next stop.
    """

    stopped: int
    running: int
    cursor: str | None


async def stop_all(
    scope: TenantScope, name: str, cursor: str | None = None, *, dry_run: bool = False, max_batches: float = math.inf
) -> StoppedResend:
    """Stops the resent jobs in batches of at most `resending.MAX_JOBS`. Raises NotFoundError or InvalidFieldError."""
    await resending_delivered.load_state(scope, name)
    stopped, running, count = 0, 0, 0
    async with aclosing(_find_batches(scope, name, parse_id_cursor(cursor, 0))) as batches:
        async for batch, after in batches:
            batch_stopped, batch_running = await _stop_batch(scope, name, batch, dry_run=dry_run)
            stopped, running, count = stopped + batch_stopped, running + batch_running, count + 1
            if after and count >= max_batches:
                return StoppedResend(stopped, running, str(after))
    return StoppedResend(stopped, running, None)


async def _find_batches(scope: TenantScope, name: str, after: int) -> AsyncGenerator[tuple[Row, int | None]]:
    """Yields each row of endpoint_resent_scan.sql with the id after which the next batch starts, if there is one."""
    size = resending.MAX_JOBS
    scan = {"tenant": scope.tenant, "name": name, "after": after, "limit": size, "ids": [], "batch_size": 0}
    [(ids,)] = await scope.database.fetch("endpoint_resent_unfinished", {**scan, "cap": UNFINISHED_CAP})
    if ids is not None:
        for end in range(size, len(ids) + size, size):
            [batch] = await scope.database.fetch("endpoint_resent_scan", {**scan, "ids": ids[end - size : end]})
            yield batch, ids[end - 1] if end < len(ids) else None
        return
    scan["batch_size"] = resending_delivered.SCAN_SIZE
    while scan["after"] is not None:
        [batch] = await scope.database.fetch("endpoint_resent_scan", scan)
        yield batch, batch.last_scanned
        scan["after"] = batch.last_scanned


async def _stop_batch(scope: TenantScope, name: str, batch: Row, *, dry_run: bool) -> tuple[int, int]:
    stopped, running = len(batch.ids) - batch.running, batch.running
    if batch.ids and not dry_run:
        with translate_endpoint_errors():
            async with lanes.lock(scope.database, {(name, key) for key in batch.entity_keys}) as transaction:
                [(stopped, running)] = await transaction.fetch("stop_resend", {**scope.parameters, "ids": batch.ids})
    return stopped, running
