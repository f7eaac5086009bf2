"""The shared flow of bulk commands: count the matching jobs, ask for confirmation, change them and print a report."""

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
    """Whether `options` contains a value for any job filter, such as --destination or --since."""
    return any(options.get(field.name) is not None for field in fields(Selection) if field.name not in _NOT_FILTERS)


async def resolve_and_print_range(
    database: Database, selection: Selection, event: str
) -> tuple[Selection, TimeRange | None]:
    """Converts relative --since and --until values to timestamps, and prints the range on standard error.

    `event` is a verb, such as "died", that tells the user which of a job's timestamps the range applies to.
    """
    selection, time_range = await resolve_range(database, selection)
    if time_range is not None:
        print_notice(f"range: {event} {time_range.text}")
    return selection, time_range


async def check_destination(database: Database, jobs: BulkOperation, selection: Selection, settings: Settings) -> None:
    """Raises RelayError if --destination is not configured, is not registered, and has no jobs for this operation."""
    if (name := selection.destination) is not None and name != ALL_ENDPOINTS and not await jobs.has_jobs(name):
        await Destinations(database).reject_unknown_filter(name, settings.destinations)


def warn_endpoints_excluded(selection: Selection, settings: Settings) -> None:
    """Prints a notice if `selection` implicitly excludes the dead letters of customer endpoints."""
    if settings.endpoints.is_present and excludes_endpoints(selection):
        print_notice(
            "dead letters of endpoints are excluded unless you select them with --tenant or --destination; list them "
            f"with `relay dead list --destination '{ALL_ENDPOINTS}'`"
        )


async def validate_and_change_jobs(
    context: click.Context,
    operation_class: type[BulkOperation],
    method: Callable[..., Awaitable[Report]],
    *,
    everything: bool,
    **options: Any,
) -> int:
    """Checks that exactly one of IDs, filters and --all (`everything`) was given, then calls `change_jobs`."""
    selector_count = bool(options["ids"]) + has_filter(options) + everything
    if selector_count == 0:
        raise click.UsageError("nothing selected: pass IDs, a filter such as --destination, or --all")
    if selector_count > 1:
        raise click.UsageError("IDs, filters and --all cannot be combined")
    if options["ids"] and options["limit"]:
        raise click.UsageError("--limit cannot be combined with IDs")
    return await change_jobs(context, operation_class, method, **options)


async def change_jobs(
    context: click.Context,
    operation_class: type[BulkOperation],
    method: Callable[..., Awaitable[Report]],
    *,
    by: str,
    why: str | None,
    rate_per_s: float | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    **filters: Any,
) -> int:
    """Runs a bulk operation by calling `method` on an instance of `operation_class`.

    Returns exit code 5 if some of the selected jobs could not be changed, otherwise 0.
    """
    require_confirmation(dry_run=dry_run, yes=yes)
    settings = await select_database(context)
    async with open_database(settings, wake=not dry_run) as database:
        event = (
            "discarded" if filters.get("discard_reason") else "died" if operation_class is DeadLetters else "inserted"
        )
        selection, time_range = await resolve_and_print_range(database, Selection(**filters), event)
        format_report = functools.partial(output.as_json, time_range=time_range) if as_json else output.bulk_text
        jobs = operation_class(database, actor=by, max_ages_s=settings.max_ages_s())
        await check_destination(database, jobs, selection, settings)
        if operation_class is DeadLetters:
            warn_endpoints_excluded(selection, settings)
        pinned = await jobs.pin(selection)
        # Change only the jobs that are counted for the confirmation prompt. An erasure must be complete, so it also
        # covers jobs that appear while the prompt is open.
        if not (yes or dry_run or operation_class is Erasure):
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
            with (
                stop_on_signal(jobs.stop),
                report_on_error(lambda: format_report(jobs.report) if jobs.report else None),
            ):
                report = await change(dry_run=False)
        elif isinstance(jobs, Erasure) and not dry_run:
            # The dry run found nothing to erase, but jobs that were already deleted may have left stored responses.
            await jobs.clear_orphaned_responses(pinned)
    click.echo(format_report(report))
    for reason in report.reasons:
        print_notice(reason)
    is_partial_erasure = isinstance(jobs, Erasure) and jobs.stopped_at_limit
    return 5 if report.refused or report.left or is_partial_erasure else 0
