"""Lists and deletes timers. Only their key and time are indexed, so a filtered search scans the table in batches."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Literal

from relay.database.connection.pool import Database
from relay.errors import StoppedError
from relay.operator.progress import ProgressCallback, no_progress
from relay.text.commands import shell_quote
from relay.text.counts import pluralize

#: How many timers one statement examines, and how many one transaction deletes.
SCAN_SIZE = 5_000
_DELETE_BATCH_SIZE = 100


@dataclass(frozen=True, slots=True)
class TimerSelection:
    """Timer filters, combined with AND. A filter of None matches everything, and `topic` may be a pattern."""

    topic: str | None = None
    name: str | None = None
    tenant: str | None = None
    entity_key: str | None = None
    destination: str | None = None
    idempotency_key: str | None = None
    set_aside: bool = False


@dataclass(frozen=True, slots=True)
class Timer:
    """A timer without its content. `failed_at` and `error` are set if the timer failed to fire and was set aside."""

    topic: str
    name: str
    tenant: str | None
    run_at: datetime
    created_at: datetime
    entity_key: str | None
    destination: str | None
    idempotency_key: str
    priority: int
    failed_at: datetime | None
    error: str | None


@dataclass(slots=True)
class DeletedTimers:
    """The result of deleting timers.

    `changed` counts the timers that were deleted, or would be in a dry run. `left` counts matched timers that were
    skipped because they were locked, had been rescheduled or had already fired.
    """

    dry_run: bool
    matched: int = 0
    changed: int = 0
    left: int = 0

    @property
    def reasons(self) -> list[str]:
        """A message that explains the skipped timers, or an empty list if none were skipped."""
        why = "locked, just scheduled or already fired; try again"
        return [f"{pluralize(self.left, 'timer')} skipped: {why}"] if self.left else []


class Timers:
    """Lists or deletes the timers that match `selection`. `progress` is called after each scanned batch."""

    def __init__(self, database: Database, selection: TimerSelection, progress: ProgressCallback = no_progress) -> None:
        self._database = database
        self._selection = selection
        self._progress = progress

    async def first(self, limit: int) -> list[Timer]:
        """Returns up to `limit` timers: first the set-aside (failed) timers, then the timers that fire next."""
        set_aside = self._selection.set_aside
        if self._selection == TimerSelection(set_aside=set_aside):
            rows = await self._database.fetch("timer_next", {"limit": limit, "set_aside": set_aside})
            return sorted((row.into(Timer) for row in rows), key=_sort_key)[:limit]
        found: list[Timer] = []
        async for _, timers in self._pages(limit):
            found = sorted([*found, *timers], key=_sort_key)[:limit]
        return found

    async def delete(
        self,
        report: DeletedTimers,
        verb: Literal["cancel", "erase"],
        *,
        actor: str,
        why: str | None,
        stop: asyncio.Event,
        scheduled_until: datetime | None = None,
    ) -> None:
        """Deletes the timers in short transactions, and counts them in `report`. Only counts if `report.dry_run`.

        Timers that were scheduled after `scheduled_until` are skipped. Raises StoppedError once `stop` is set.
        """
        async for matched, found in self._pages(0 if report.dry_run else SCAN_SIZE):
            _raise_if_stopped(stop)
            report.matched += matched
            report.changed += matched if report.dry_run else 0
            timers = [timer for timer in found if scheduled_until is None or timer.created_at <= scheduled_until]
            report.left += len(found) - len(timers)
            for batch in (
                timers[start : start + _DELETE_BATCH_SIZE] for start in range(0, len(timers), _DELETE_BATCH_SIZE)
            ):
                _raise_if_stopped(stop)
                audit_fields = {"verb": verb, "actor": actor, "why": why}
                [(deleted,)] = await self._database.fetch("timer_delete", {**_key_parameters(batch), **audit_fields})
                report.changed += deleted
                report.left += len(batch) - deleted

    async def _pages(self, limit: int) -> AsyncIterator[tuple[int, list[Timer]]]:
        """Yields, for each scanned batch, the number of matching timers and the first `limit` of them."""
        tenant = self._selection.tenant
        scan = {**asdict(self._selection), "batch_size": SCAN_SIZE, "limit": limit}
        after, examined = {"after_tenant": tenant or "", "after_topic": "", "after_name": ""}, 0
        while rows := await self._database.fetch("timer_scan", {**scan, **after}):
            yield rows[0].matched, [row.into(Timer) for row in rows if row.name is not None]
            after = {name: getattr(rows[0], name) for name in after}
            # The primary key starts with the tenant, so no more timers can match once the scan has passed that tenant.
            if tenant is not None and after["after_tenant"] != tenant:
                return
            examined += SCAN_SIZE
            self._progress("timers examined", examined, None)


async def timer_list_command(database: Database, *, entity_key: str | None, tenant: str | None) -> str | None:
    """Returns the command that lists an entity's or tenant's timers, or None if neither is given or no timer exists.

    Job lists suggest this command instead of running the search, because it may scan the whole timer table.
    """
    options = [f"--{name} {shell_quote(text)}" for name, text in (("tenant", tenant), ("entity", entity_key)) if text]
    if options and await Timers(database, TimerSelection()).first(1):
        return " ".join(["relay timer list", *options])
    return None


def _sort_key(timer: Timer) -> tuple[bool, datetime, datetime]:
    return timer.failed_at is None, timer.failed_at or timer.run_at, timer.run_at


def _key_parameters(timers: Sequence[Timer]) -> dict[str, object]:
    return {
        "tenants": [timer.tenant for timer in timers],
        "topics": [timer.topic for timer in timers],
        "names": [timer.name for timer in timers],
        "created": [timer.created_at for timer in timers],
    }


def _raise_if_stopped(stop: asyncio.Event) -> None:
    if stop.is_set():
        raise StoppedError("interrupted; the remaining timers are unchanged; run the same command again to continue")
