"""How a command changes many jobs: it counts them, asks for confirmation, and reports what it did."""

import functools
from collections.abc import Awaitable, Callable
from dataclasses import fields
from typing import Any

import click

from relay.cli import output
from relay.cli.multidb.targets import select_database
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import open_database, report_on_error, require_confirmation, stop_on_signal
from relay.config import Settings
from relay.database.connection.pool import Database
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.bulk.batches import BulkOperation
from relay.operator.bulk.dead_letters import DeadLetters, excludes_endpoints
from relay.operator.bulk.erasure import Erasure
from relay.operator.bulk.report import Report
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection, resolve_range
from relay.text.counts import pluralize
from relay.text.times import TimeRange

# Every other field of Selection is a filter.
_NOT_FILTERS = {"ids", "limit", "unrouted"}


def has_filter(options: dict[str, Any]) -> bool:
    """Whether any filter was given."""
    return any(options.get(each.name) is not None for each in fields(Selection) if each.name not in _NOT_FILTERS)


async def resolve_and_print_range(
    database: Database, selection: Selection, event: str
) -> tuple[Selection, TimeRange | None]:
    """Like `resolve_range`, and says on standard error which times of `event`, such as died, are selected."""
    selection, time_range = await resolve_range(database, selection)
    if time_range is not None:
        print_notice(f"range: {event} {time_range.text}")
    return selection, time_range


async def check_destination(database: Database, jobs: BulkOperation, selection: Selection, settings: Settings) -> None:
    """Raises RelayError for a selected destination that is not configured or registered, and has no such jobs."""
    if (name := selection.destination) is not None and name != ALL_ENDPOINTS and not await jobs.has_jobs(name):
        await Destinations(database).reject_unknown_filter(name, settings.destinations)


def warn_endpoints_excluded(selection: Selection, settings: Settings) -> None:
    """Prints a remark if a selection of dead letters leaves out those of endpoints."""
    if settings.endpoints.is_present and excludes_endpoints(selection):
        print_notice(
            "dead letters of endpoints are excluded unless you select them with --tenant or --destination; list them "
            f"with `relay dead list --destination '{ALL_ENDPOINTS}'`"
        )


async def validate_and_change_jobs(
    context: click.Context,
    kind: type[BulkOperation],
    method: Callable[..., Awaitable[Report]],
    *,
    everything: bool,
    **options: Any,
) -> int:
    """Calls `change_jobs` for IDs, for filters, or for everything; exactly one of them has to be given."""
    ways = bool(options["ids"]) + has_filter(options) + everything
    if ways == 0:
        raise click.UsageError("nothing selected: pass IDs, a filter such as --destination, or --all")
    if ways > 1:
        raise click.UsageError("IDs, filters and --all cannot be combined")
    if options["ids"] and options["limit"]:
        raise click.UsageError("--limit cannot be combined with IDs")
    return await change_jobs(context, kind, method, **options)


async def change_jobs(
    context: click.Context,
    kind: type[BulkOperation],
    method: Callable[..., Awaitable[Report]],
    *,
    by: str,
    why: str | None,
    rate_per_s: float | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    **selected: Any,
) -> int:
    """Calls `method` of `kind` for the selected jobs; returns 5 if the change is incomplete."""
    require_confirmation(dry_run=dry_run, yes=yes)
    settings = await select_database(context)
    async with open_database(settings, wake=not dry_run) as database:
        event = "discarded" if selected.get("discard_reason") else "died" if kind is DeadLetters else "inserted"
        selection, time_range = await resolve_and_print_range(database, Selection(**selected), event)
        text = functools.partial(output.as_json, time_range=time_range) if as_json else output.bulk_text
        jobs = kind(database, actor=by, max_ages_s=settings.max_ages_s())
        await check_destination(database, jobs, selection, settings)
        if kind is DeadLetters:
            warn_endpoints_excluded(selection, settings)
        pinned = await jobs.pin(selection)
        # An erasure must be complete, so it also covers the jobs that appear while the prompt is open.
        if not (yes or dry_run or kind is Erasure):
            jobs.restrict_to_next_count()

        async def change(*, dry_run: bool) -> Report:
            with ProgressDisplay() as jobs.progress:
                return await method(jobs, pinned, why=why, rate_per_s=rate_per_s, dry_run=dry_run)

        report = None if yes and not dry_run else await change(dry_run=True)
        if report is not None and (report.changed or report.timers) and not dry_run:
            click.echo(output.bulk_text(report), err=True)
            timers = f" and {pluralize(report.timers, 'timer')}" if report.timers else ""
            question = f"{report.verb.capitalize()} {pluralize(report.changed, 'job')}{timers}?"
            click.confirm(question, abort=True, err=True)
            report = None
        if report is None:
            with stop_on_signal(jobs.stop), report_on_error(lambda: text(jobs.report) if jobs.report else None):
                report = await change(dry_run=False)
        elif isinstance(jobs, Erasure) and not dry_run:
            # There was no job to confirm, but deleted jobs may have left responses behind.
            await jobs.clear_orphaned_responses(pinned)
    click.echo(text(report))
    for reason in report.reasons:
        print_notice(reason)
    is_partial_erasure = isinstance(jobs, Erasure) and jobs.stopped_at_limit
    return 5 if report.refused or report.left or is_partial_erasure else 0
