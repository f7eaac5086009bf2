"""`relay backfill`: copies past jobs from an existing destination to a new destination."""

from dataclasses import dataclass
from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.multidb.targets import select_database
from relay.cli.options import (
    SEND_AGAIN_EPILOG,
    add_options,
    complete_destination,
    json_option,
    since_option,
    topic_option,
    why_option,
)
from relay.cli.printing import print_notice, scope_commands
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, current_actor, open_database, stop_on_signal
from relay.config import Settings
from relay.errors import RelayError
from relay.operator.destinations.registry import unknown_destination_error
from relay.operator.jobs.selection import Selection
from relay.operator.replay.backfill import Backfiller
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import TimeRange


@dataclass(frozen=True, slots=True)
class _Copied:
    """The result of a backfill.

    `late` counts the copies that will be sent out of order. `lacking` counts the jobs that were not copied because the
    source destination had discarded them as expired, superseded or filtered, or kept them as overtaken dead letters. If
    `paused_why` is set, the destination stays paused for that reason.
    """

    destination: str
    copied: int
    late: int
    paused_why: str | None
    lacking: int

    def text(self, source: str) -> str:
        """Formats the result as a message. `source` is the destination that the jobs were copied from."""
        name = self.destination
        text = f"{name} is registered and will first receive {pluralize(self.copied, 'past job')} from {source}"
        if self.late:
            text += f"; {self.late:,} of them out of order, with Relay-Redrive: true"
        if self.paused_why is not None:
            resume = scope_commands(f"`relay resume {name}` resumes deliveries")
            text += f"; it stays paused: {printable(self.paused_why)}; {resume}"
        return text


@dataclass(frozen=True, slots=True)
class _Removed:
    """The result of `relay backfill --abort`. `removed` is the number of jobs that were deleted."""

    destination: str
    removed: int


@click.command(epilog=SEND_AGAIN_EPILOG)
@click.argument("new", metavar="NEW", shell_complete=complete_destination)
@click.option("--from", "source", metavar="OTHER", help="Destination to copy jobs from.")
@click.option("--force", is_flag=True, help="Copy jobs that will arrive out of order or may be meant only for OTHER.")
@click.option("--abort", is_flag=True, help="Abort an unfinished backfill and undo its changes.")
@add_options(topic_option, since_option("inserted"), why_option, json_option)
@async_command
async def backfill(
    context: click.Context,
    *,
    new: str,
    source: str | None,
    force: bool,
    abort: bool,
    topic: str | None,
    since: datetime | timedelta | None,
    why: str | None,
    as_json: bool,
) -> None:
    """Register a new destination (NEW) and copy past jobs from an existing one (OTHER).

    Add NEW to the configuration first. If `relay sync` has already registered NEW, only the missing jobs are copied.

    A backfill preserves per-entity ordering, so it is rejected if NEW has already received later jobs for the same
    entities. Pass --force to send the older jobs anyway, with the Relay-Redrive: true header.

    NEW is paused until all past jobs are copied, but your application can keep inserting jobs. If the backfill is
    interrupted, run the same command to resume it.

    \b
    Example: relay backfill archive --from billing --since 7d
    Example: relay backfill archive --abort
    """
    if abort == (source is not None) or (abort and (topic or since or force)):
        raise click.UsageError(
            "pass --from to start a backfill, or --abort without --from, --topic, --since or --force"
        )
    settings = await select_database(context)
    if source is None:
        await _abort(settings, new, why=why, as_json=as_json)
        return
    configured = {destination.name: destination for destination in settings.resolved_destinations()}
    if new not in configured:
        raise RelayError(unknown_destination_error(new, configured))
    if not (done_s := settings.retention.done_s):
        raise RelayError("retention.done_s is 0: delivered jobs are not kept, so they cannot be copied")
    async with open_database(settings, wake=True) as database:
        progress = ProgressDisplay()
        backfiller = Backfiller(database, actor=current_actor(), report=progress.print_notice, progress=progress)
        with progress, stop_on_signal(backfiller.stop):
            result = await backfiller.run(
                configured[new],
                Selection(destination=source, topic=topic, since=since),
                generation=settings.registry.generation,
                why=why,
                force=force,
                retention_s=min(done_s, configured[new].retention.done_s or done_s),
            )
    copied = _Copied(new, result.copied, result.late, result.pause_why, result.lacking)
    time_range = TimeRange(result.since, None) if result.since else None
    click.echo(output.as_json(copied, time_range) if as_json else copied.text(source))
    if copied.lacking:
        print_notice(
            f"warning: {new} will not receive {pluralize(copied.lacking, 'past job')} that {source} had discarded as "
            "expired, superseded or filtered, or that a newer job overtook during `relay route`; see "
            f"`relay job list --destination {source} --status discarded` and `relay dead list --destination {source}`"
        )


async def _abort(settings: Settings, name: str, *, why: str | None, as_json: bool) -> None:
    async with open_database(settings, wake=True) as database:
        progress = ProgressDisplay()
        backfiller = Backfiller(database, actor=current_actor(), report=progress.print_notice, progress=progress)
        state = await backfiller.state(name)
        with progress, stop_on_signal(backfiller.stop):
            jobs = await backfiller.abort(name, why=why)
    text = f"{name} is no longer registered; {pluralize(jobs, 'waiting job')} removed"
    if state is not None and state.phase is not None:
        text = f"{name} stays registered, with its own jobs; {pluralize(jobs, 'copy', 'copies')} removed"
    click.echo(output.as_json(_Removed(name, jobs)) if as_json else text)
