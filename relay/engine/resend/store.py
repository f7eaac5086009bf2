"""Plans, starts and stops resends of delivered jobs."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from relay.database.connection.pool import Database, Transaction
from relay.engine.lanes import locking as lanes
from relay.errors import RelayError

# The maximum number of an entity's jobs that one transaction requeues or restores. Settles requeue the rest.
_MAX_JOBS_PER_ENTITY = 10_000


@dataclass(frozen=True, slots=True)
class EntityPlan:
    """What a resend does with one entity's jobs at one destination, or with one job that has no entity key."""

    destination: str
    entity_key: str | None
    #: The first selected job, and its position.
    first_id: int
    first_position: int
    #: The position of the first job that is resent.
    first_sent_position: int | None
    #: The jobs that `start` requeues. They are the first of `jobs`.
    ids: list[int]
    #: The number of jobs that are resent, and how many of them were not selected.
    jobs: int
    later: int
    #: The number of selected jobs that are not resent, because a later job cannot follow them.
    skipped: int
    #: The number of selected jobs whose topic the destination no longer subscribes to.
    unsubscribed: int
    #: The topics and latest times of the jobs that are resent.
    topics: list[str]
    last_created_at: datetime | None
    last_finished_at: datetime | None


class Pacing(NamedTuple):
    """Assigns requeued jobs to a replay, and spreads them at `rate_per_s`, starting `delay_s` from now."""

    replay_id: int | None = None
    rate_per_s: float | None = None
    delay_s: float = 0.0


_IMMEDIATELY = Pacing()


class StopPlan(NamedTuple):
    """The waiting jobs that a stop restores, the number of jobs that finish, and the number of other running jobs."""

    ids: list[int]
    finishing: int
    running: int


class Stopped(NamedTuple):
    """The result of a stop. `stopped` is the number of jobs that are `done` again; see also `StopPlan`."""

    stopped: int
    finishing: int
    running: int


async def require_indexes(source: Database | Transaction) -> None:
    """Raises RelayError if an index that finds an entity's finished jobs is missing."""
    if missing := [name for (name,) in await source.fetch("entity_indexes", {})]:
        raise RelayError(
            f"an entity's later jobs cannot be found without the index {missing[0]}; the operator has to run "
            "`relay migrate`, which builds it without blocking the application"
        )


async def plan(source: Database | Transaction, ids: Sequence[int], *, exact: bool = False) -> list[EntityPlan]:
    """Returns what a resend of the delivered jobs in `ids` would send, by `first_position`. Other ids are ignored."""
    if not ids:
        return []
    if not exact:
        await require_indexes(source)
    rows = await source.fetch("resend_plan", {"ids": list(ids), "exact": exact, "cap": _MAX_JOBS_PER_ENTITY})
    return [row.into(EntityPlan) for row in rows]


async def start(
    transaction: Transaction,
    plans: Sequence[EntityPlan],
    *,
    exact: bool = False,
    actor: str,
    why: str | None,
    pacing: Pacing = _IMMEDIATELY,
) -> list[int]:
    """Requeues the planned jobs and returns their ids. After the commit, the caller must wake the replicas."""
    if not (ids := [job_id for entity in plans for job_id in entity.ids]):
        return []
    parameters = {"ids": ids, "exact": exact, "actor": actor, "why": why, **pacing._asdict()}
    return [row.id for row in await transaction.fetch("resend_start", parameters)]


async def plan_stop(
    source: Database | Transaction, ids: Collection[int], *, force: bool = False, dry_run: bool = False
) -> StopPlan:
    """Decides which of these jobs' entities finish their resend. Except in a dry run, lock their lanes first."""
    parameters = {"ids": list(ids), "force": force, "dry_run": dry_run, "cap": _MAX_JOBS_PER_ENTITY}
    [row] = await source.fetch("resend_stop", parameters)
    return row.into(StopPlan)


async def stop(
    database: Database,
    destination: str,
    jobs: Collection[tuple[int, str | None]],
    *,
    force: bool = False,
    dry_run: bool = False,
    actor: str,
    why: str | None,
    replay_id: int | None = None,
    wait_for_locks: bool = True,
) -> Stopped:
    """Stops the resend of `jobs`, which are (id, entity key) pairs, and of their entities' other jobs.

    Entities that have begun finish, unless `force` is true. With a `replay_id`, only that replay's jobs are restored.
    """
    ids = [job_id for job_id, _ in jobs]
    if dry_run:
        planned = await plan_stop(database, ids, force=force, dry_run=True)
        return Stopped(len(planned.ids), planned.finishing, planned.running)
    lane_keys = {(destination, key) for _, key in jobs if key is not None}
    async with lanes.lock(database, lane_keys, wait_for_locks=wait_for_locks) as transaction:
        planned = await plan_stop(transaction, ids, force=force)
        parameters = {"ids": planned.ids, "replay_id": replay_id, "actor": actor, "why": why}
        restored = await transaction.fetch("resend_restore", parameters)
    return Stopped(len(restored), planned.finishing, planned.running)
