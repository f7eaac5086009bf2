"""`relay try-request`."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.bulk import announce_range
from relay.cli.databases.choice import work_on_all
from relay.cli.job_output import request_line, request_result
from relay.cli.options import all_of, destination_argument, json_option, since_option, topic_option
from relay.cli.runner import async_command, load_settings, open_database
from relay.cli.voice import say
from relay.config import Settings
from relay.errors import ConfigError, UnknownDestinationError
from relay.operator.destinations.registry import no_such_destination
from relay.operator.jobs.selection import Selection
from relay.operator.trials.request_trial import TriedJob, try_requests
from relay.text.counts import counted
from relay.text.escaping import escaped
from relay.text.times import TimeRange


@click.command(name="try-request")
@destination_argument
@all_of(topic_option, since_option("inserted"))
@click.option(
    "--limit", default=5, show_default=True, type=click.IntRange(1, 100), help="Maximum number of jobs to preview."
)
@json_option
@async_command
async def request_trial(
    context: click.Context,
    *,
    destination: str,
    topic: str | None,
    since: datetime | timedelta | None,
    limit: int,
    as_json: bool,
) -> int:
    """Preview the HTTP requests for DESTINATION's most recent jobs, without sending them.

    The output shows the method, path and body that the `requests` setting produces, with secrets redacted. Jobs in any
    status are included. To test a change before you deploy it, pass an edited copy of the configuration with --config.

    \b
    Example: relay try-request slack --topic relay.job.dead
    """
    settings = load_settings(context)
    own = settings.request_makers().get(destination)
    if own is None and destination in settings.destination_names():
        raise ConfigError(settings.problems_of(destination))
    if own is None:
        raise UnknownDestinationError(no_such_destination(destination, settings.destinations))

    # Jobs are printed as they are read, since 100 bodies can have 400 MiB. So the databases take turns.
    turn = asyncio.Lock()

    async def work(chosen: Settings) -> None:
        async with open_database(chosen) as database, turn:
            asked = Selection(destination=destination, topic=topic, since=since)
            selection, time_range = await announce_range(database, asked, "inserted")
            jobs = try_requests(database, own, selection, most=limit, database_name=chosen.database.name)
            await (_print_json(destination, time_range, jobs) if as_json else _print_text(destination, jobs))

    return await work_on_all(context, settings, work, needs_rows=False)


@dataclass(frozen=True, slots=True)
class _Head:
    destination: str


async def _print_json(destination: str, time_range: TimeRange | None, jobs: AsyncIterator[TriedJob]) -> None:
    """Prints one object. After an error its line ends unfinished, so that nobody takes it for the whole result."""
    first = await anext(jobs, None)
    click.echo(output.as_json(_Head(destination), time_range).removesuffix("}") + ', "jobs": [', nl=False)
    try:
        click.echo(output.json_line(asdict(first)) if first else "", nl=False)
        async for each in jobs:
            click.echo(f", {output.json_line(asdict(each))}", nl=False)
        click.echo("]}", nl=False)
    finally:
        click.echo()


async def _print_text(destination: str, jobs: AsyncIterator[TriedJob]) -> None:
    tried = dead = 0
    async for each in jobs:
        tried, dead = tried + 1, dead + (each.request.fault is not None)
        say(escaped(f"job {each.id}, {each.topic}: {request_line(each.request)}"))
        say(f"  {request_result(each.request) or 'the unmodified payload'}\n")
    say(f"{counted(tried, 'job')} for {destination} tested; {dead} would be dead-lettered")
