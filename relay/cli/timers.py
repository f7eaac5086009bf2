"""`relay timer`: commands that list and cancel timers (events scheduled for later)."""

import asyncio
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import click

from relay.cli import output
from relay.cli.groups import SuggestingGroup
from relay.cli.lists import ListResult, print_list
from relay.cli.multidb.targets import select_database
from relay.cli.options import (
    add_options,
    dry_run_option,
    json_option,
    not_blank,
    tenant_option,
    topic_option,
    why_option,
    yes_option,
)
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import (
    async_command,
    current_actor,
    load_settings,
    open_database,
    report_on_error,
    require_confirmation,
    stop_on_signal,
)
from relay.config import Settings
from relay.operator.timers import DeletedTimers, Timer, Timers, TimerSelection
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_time

_filter_options = add_options(
    topic_option,
    click.option("--name", metavar="NAME", callback=not_blank, help="Filter by timer name."),
    tenant_option,
    click.option("--entity", "entity_key", metavar="KEY", callback=not_blank, help="Filter by entity key."),
    click.option(
        "--destination",
        metavar="NAME",
        callback=not_blank,
        help="Select timers that explicitly target this destination.",
    ),
    click.option("--set-aside", is_flag=True, help="Select timers that were set aside because they failed to fire."),
)


@click.group(cls=SuggestingGroup)
def timer() -> None:
    """List and cancel timers: events that your application has scheduled for later."""


@timer.command(name="list")
@_filter_options
@click.option(
    "--limit", default=50, show_default=True, type=click.IntRange(1, 1_000), help="Maximum number of results."
)
@json_option
@async_command
async def list_(context: click.Context, /, *, limit: int, as_json: bool, **filters: Any) -> int:
    """List timers in the order they will fire.

    Timers that failed to fire are listed first, with the state `set aside`. With multiple databases, --limit applies
    per database.

    \b
    Example: relay timer list --topic order.reminder --name orders:42
    """

    async def read(db_settings: Settings) -> ListResult[Timer]:
        async with open_database(db_settings) as database:
            with ProgressDisplay() as progress:
                found = await Timers(database, TimerSelection(**filters), progress).first(limit + 1)
        more = ["more timers match; pass a filter or a higher --limit"] if found[limit:] else []
        return ListResult(found[:limit], notices=more)

    return await print_list(context, load_settings(context), read, _timers_text, as_json=as_json)


@timer.command()
@add_options(_filter_options, dry_run_option, yes_option, why_option, json_option)
@async_command
async def cancel(
    context: click.Context, /, *, dry_run: bool, yes: bool, why: str | None, as_json: bool, **filters: Any
) -> int:
    """Permanently delete matching timers so that they never fire.

    Without --tenant, the filters match every tenant's timers. Exits with code 5 if a timer could not be cancelled,
    because it was locked, had just fired, or was scheduled after the count that you confirmed. Once a timer has fired,
    it becomes a job, which you can cancel with `relay job cancel`.

    \b
    Example: relay timer cancel --topic order.reminder --name orders:42 --why "paid by phone"
    """
    selection = TimerSelection(**filters)
    if selection == TimerSelection():
        raise click.UsageError("nothing selected: pass a filter such as --name, or --topic '*' for all timers")
    require_confirmation(dry_run=dry_run, yes=yes)
    format_report, stop = output.as_json if as_json else _cancelled_text, asyncio.Event()
    async with open_database(await select_database(context)) as database:

        async def delete(report: DeletedTimers, until: datetime | None = None) -> None:
            with ProgressDisplay() as progress:
                timers = Timers(database, selection, progress)
                await timers.delete(report, "cancel", actor=current_actor(), why=why, stop=stop, scheduled_until=until)

        counted_at = None
        if not (dry_run or yes):
            [(counted_at,)] = await database.fetch("now", {})
            await delete(preview := DeletedTimers(dry_run=True))
            if not preview.matched:
                click.echo(format_report(preview))
                return 0
            click.confirm(f"Cancel {pluralize(preview.matched, 'timer')}?", abort=True, err=True)
        report = DeletedTimers(dry_run)
        with stop_on_signal(stop), report_on_error(lambda: format_report(report)):
            await delete(report, counted_at)
    click.echo(format_report(report))
    for reason in report.reasons:
        print_notice(reason)
    return 5 if report.left else 0


def _cancelled_text(report: DeletedTimers) -> str:
    return f"{report.matched} matched: {report.changed} {'would be ' if report.dry_run else ''}cancelled"


def _timers_text(timers: Sequence[Timer]) -> str:
    header = ("RUN AT", "TOPIC", "NAME", "TENANT", "ENTITY", "STATE")
    return "\n".join(output.table([header, *map(_timer_row, timers)])) if timers else "no timers"


def _timer_row(entry: Timer) -> tuple[str, ...]:
    state = "waiting" if entry.failed_at is None else f"set aside: {entry.error}"
    cells = (entry.topic, entry.name, entry.tenant, entry.entity_key, state)
    return format_time(entry.run_at), *(printable(text or "-") for text in cells)
