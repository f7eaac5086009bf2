"""Stops an endpoint's resends. Entities that have begun finish, and other delivered jobs return to `done`.

A resend is not stored as a whole, so this applies to all such jobs, however they were resent.
"""

import math
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass

from relay.database.row import Row
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.endpoints.scope import TenantScope, parse_id_cursor
from relay.engine.resend import store as resends
from relay.operator.endpoints import resending, resending_delivered
from relay.operator.endpoints.resend_position import clear_position

#: If an endpoint has this number of unfinished jobs, a stop scans all of the tenant's jobs instead of searching them.
UNFINISHED_CAP = 100_000


@dataclass(frozen=True, slots=True)
class StoppedResend:
    """`stopped` jobs will not be sent again. If `cursor` is not null, pass it in another call to continue.

    `finishing` jobs are still sent, because the resend of their entity has begun. Other `running` jobs were being sent
    and could not be stopped. If they fail, they are retried until the next stop.
    """

    stopped: int
    running: int
    cursor: str | None
    finishing: int = 0


async def stop_all(
    scope: TenantScope,
    name: str,
    cursor: str | None = None,
    *,
    force: bool = False,
    dry_run: bool = False,
    max_batches: float = math.inf,
) -> StoppedResend:
    """Stops the resend in batches of at most `resending.MAX_JOBS` entities. With `force`, no entity finishes.

    Raises NotFoundError or InvalidFieldError.
    """
    await resending_delivered.load_state(scope, name)
    results, after = [resends.Stopped(0, 0, 0)], None
    async with aclosing(_find_batches(scope, name, parse_id_cursor(cursor, 0))) as batches:
        async for batch, after in batches:  # noqa: B007 - the last value is the cursor
            results.append(await _stop_batch(scope, name, batch, force=force, dry_run=dry_run))
            if len(results) > max_batches:
                break
    if not dry_run:
        # Stopping a job clears the position too, but every job that was queued may already have been delivered.
        await clear_position(scope, name)
    stopped, finishing, running = map(sum, zip(*results, strict=True))
    return StoppedResend(stopped, running, str(after) if after else None, finishing)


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


async def _stop_batch(scope: TenantScope, name: str, batch: Row, *, force: bool, dry_run: bool) -> resends.Stopped:
    if dry_run or not batch.ids:
        planned = await resends.plan_stop(scope.database, batch.ids, force=force, dry_run=True)
        return resends.Stopped(len(planned.ids), planned.finishing, planned.running)
    jobs = list(zip(batch.ids, batch.entity_keys, strict=True))
    with translate_endpoint_errors():
        return await resends.stop(scope.database, name, jobs, force=force, actor=scope.actor, why=scope.why)
