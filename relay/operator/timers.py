"""Lists and deletes timers. Only their key and their time have an index, so a search reads the table in steps."""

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
_BATCH = 100


@dataclass(frozen=True, slots=True)
class TimerSelection:
    """The timers that match every filter. None matches everything, and `topic` may be a pattern."""

    topic: str | None = None
    name: str | None = None
    tenant: str | None = None
    entity_key: str | None = None
    destination: str | None = None
    idempotency_key: str | None = None
    set_aside: bool = False


@dataclass(frozen=True, slots=True)
class Timer:
    """A timer without its content. One that is set aside has `failed_at` and `error`."""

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
    """Of the `matched` timers, `changed` were deleted or would be. `left` ones were locked, replaced or had fired."""

    dry_run: bool
    matched: int = 0
    changed: int = 0
    left: int = 0

    @property
    def reasons(self) -> list[str]:
        """The sentence that explains `left`, if there are any."""
        why = "locked, just scheduled or already fired; try again"
        return [f"{pluralize(self.left, 'timer')} skipped: {why}"] if self.left else []


class Timers:
    """The timers of a database that `selection` matches. `progress` is told how far a search has come."""

    def __init__(self, database: Database, selection: TimerSelection, progress: ProgressCallback = no_progress) -> None:
        self._database = database
        self._selection = selection
        self._progress = progress

    async def first(self, limit: int) -> list[Timer]:
        """Returns the timers that are set aside, and then those that fire next."""
        set_aside = self._selection.set_aside
        if self._selection == TimerSelection(set_aside=set_aside):
            rows = await self._database.fetch("timer_next", {"limit": limit, "set_aside": set_aside})
            return sorted((row.into(Timer) for row in rows), key=_position)[:limit]
        found: list[Timer] = []
        async for _, timers in self._pages(limit):
            found = sorted([*found, *timers], key=_position)[:limit]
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
        """Deletes the timers in small transactions, and counts them in `report`, whose dry run changes nothing.

        Timers that were scheduled after `scheduled_until` are skipped. Raises StoppedError once `stop` is set.
        """
        async for matched, found in self._pages(0 if report.dry_run else SCAN_SIZE):
            _raise_if_set(stop)
            report.matched += matched
            report.changed += matched if report.dry_run else 0
            timers = [each for each in found if scheduled_until is None or each.created_at <= scheduled_until]
            report.left += len(found) - len(timers)
            for batch in (timers[start : start + _BATCH] for start in range(0, len(timers), _BATCH)):
                _raise_if_set(stop)
                record = {"verb": verb, "actor": actor, "why": why}
                [(deleted,)] = await self._database.fetch("timer_delete", {**_keys(batch), **record})
                report.changed += deleted
                report.left += len(batch) - deleted

    async def _pages(self, limit: int) -> AsyncIterator[tuple[int, list[Timer]]]:
        """Yields for each step the number of matches, and the first `limit` of them."""
        tenant = self._selection.tenant
        scan = {**asdict(self._selection), "batch_size": SCAN_SIZE, "limit": limit}
        after, examined = {"after_tenant": tenant or "", "after_topic": "", "after_name": ""}, 0
        while rows := await self._database.fetch("timer_scan", {**scan, **after}):
            yield rows[0].matched, [row.into(Timer) for row in rows if row.name is not None]
            after = {name: getattr(rows[0], name) for name in after}
            # The key begins with the tenant, so its timers have ended.
            if tenant is not None and after["after_tenant"] != tenant:
                return
            examined += SCAN_SIZE
            self._progress("timers examined", examined, None)


async def timer_list_command(database: Database, *, entity_key: str | None, tenant: str | None) -> str | None:
    """Returns the command that lists the timers of an entity or a tenant; None without either, or without any timer.

    A list of jobs only suggests that search, since it may read all timers.
    """
    options = [f"--{name} {shell_quote(text)}" for name, text in (("tenant", tenant), ("entity", entity_key)) if text]
    if options and await Timers(database, TimerSelection()).first(1):
        return " ".join(["relay timer list", *options])
    return None


def _position(timer: Timer) -> tuple[bool, datetime, datetime]:
    return timer.failed_at is None, timer.failed_at or timer.run_at, timer.run_at


def _keys(timers: Sequence[Timer]) -> dict[str, object]:
    return {
        "tenants": [each.tenant for each in timers],
        "topics": [each.topic for each in timers],
        "names": [each.name for each in timers],
        "created": [each.created_at for each in timers],
    }


def _raise_if_set(stop: asyncio.Event) -> None:
    if stop.is_set():
        raise StoppedError("interrupted; the remaining timers are unchanged; run the same command again to continue")
