"""`relay disarm-copy`: empties the outbox in a copy of production, so that it cannot send to production receivers.

Data is deleted rather than paused or disabled, because users of the copy could undo that. Delivered jobs are deleted
too, because a replay, backfill or resend would send them again.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import as_jsonb
from relay.errors import RelayError

#: Rows of each table are counted up to this number, so that counting stays fast on a large database.
COUNT_CAP = 100_000
_POLL_S = 0.25
_MAX_NAMES_SHOWN = 5


@dataclass(frozen=True, slots=True)
class DisarmResult:
    """Counts of the rows that were deleted, or would be in a dry run.

    Each count stops at COUNT_CAP. `portal_sessions` includes portal links.
    """

    database: str
    dry_run: bool
    endpoints: int
    jobs: int
    portal_sessions: int
    destinations: int
    timers: int
    #: The captured tables and the sources of query captures, whose triggers are kept.
    captures: list[str]


async def disarm_copy(
    database: Database,
    name: str,
    *,
    dry_run: bool,
    despite_sessions: bool,
    actor: str,
    why: str | None,
    on_message: Callable[[str], object],
) -> DisarmResult:
    """Empties the outbox of the database `name` in one transaction. Passes progress messages to `on_message`.

    Raises RelayError, even in a dry run, if the connected database has a different name or is in use.
    """
    [[facts]] = await database.transact(("copy_facts", {"cap": COUNT_CAP}))
    _reject_wrong_database(facts, name, despite_sessions=despite_sessions)
    _check_can_truncate(facts)
    await _reject_live_replicas(database, on_message)
    if not dry_run:
        detail = as_jsonb({"database": name, **({"why": why} if why else {})})
        operation = {"actor": actor, "verb": "disarm-copy", "job_id": None, "destination": None, "detail": detail}
        await database.transact(("copy_truncate", {}), ("copy_reset_captures", {}), ("operation", operation))
    return facts.into(DisarmResult, dry_run=dry_run)


def _reject_wrong_database(facts: Row, name: str, *, despite_sessions: bool) -> None:
    if facts.database != name:
        raise _rejection(
            f"the connection string points to the database {facts.database}, not to {name}; point it at the copy"
        )
    if facts.sessions and not despite_sessions:
        raise _rejection(
            f"{name} may be production, because other sessions are connected to it: "
            f"{', '.join(facts.sessions[:_MAX_NAMES_SHOWN])}. If it is the copy, close them, or pass "
            "--despite-sessions if they belong to a pooler or a monitoring tool"
        )


def _check_can_truncate(facts: Row) -> None:
    if not facts.permitted:
        raise _rejection(
            "this user does not have permission to empty the tables; connect as their owner, as for `relay migrate`"
        )
    if facts.referring:
        raise _rejection(
            f"foreign keys of {', '.join(facts.referring)} refer to tables that would be emptied; drop them in the copy"
        )


async def _reject_live_replicas(database: Database, on_message: Callable[[str], object]) -> None:
    """Raises RelayError if a replica is running on this database.

    A fresh copy still contains the recent heartbeats and periodic check records of production's replicas, so those rows
    prove nothing. This function polls the rows until they would expire, and raises only if they change.
    """
    [first] = await database.transact(("last_heartbeats", {}))
    alive_s = max((row.alive_s for row in first), default=0.0)
    if alive_s > 0:
        on_message(
            f"replicas were active recently; waiting up to {alive_s:.0f} s to see whether they are running on this "
            "database"
        )
    before, end_s = {(row.name, row.seen_at) for row in first}, time.monotonic() + alive_s
    while time.monotonic() < end_s:
        await asyncio.sleep(_POLL_S)
        [rows] = await database.transact(("last_heartbeats", {}))
        if changed := sorted({name for name, _ in before ^ {(row.name, row.seen_at) for row in rows}}):
            raise _rejection(
                f"this may be production, because replicas are running on it: {', '.join(changed[:_MAX_NAMES_SHOWN])}. "
                "If it is the copy, stop them immediately: they can send to production's receivers"
            )


def _rejection(reason: str) -> RelayError:
    return RelayError(f"nothing was changed: {reason}")
