"""`relay try-request`: previews the HTTP requests for recent jobs without sending them."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.bulk import resolve_and_print_range
from relay.cli.job_output import request_body_text, request_line
from relay.cli.multidb.targets import run_on_all
from relay.cli.options import add_options, destination_argument, json_option, since_option, topic_option
from relay.cli.printing import print_text
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.errors import ConfigError, UnknownDestinationError
from relay.operator.destinations.registry import unknown_destination_error
from relay.operator.jobs.selection import Selection
from relay.operator.trials.request_trial import JobRequestPreview, try_requests
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import TimeRange


@click.command(name="try-request")
@destination_argument
@add_options(topic_option, since_option("inserted"))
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
    configured = settings.destinations_without_secrets().get(destination)
    if configured is None and destination in settings.destination_names():
        raise ConfigError(settings.describe_problems(destination))
    if configured is None:
        raise UnknownDestinationError(unknown_destination_error(destination, settings.destinations))

    # Jobs are printed as they are read, because 100 bodies can total 400 MiB. The lock prevents the output of different
    # databases from interleaving.
    output_lock = asyncio.Lock()

    async def work(db_settings: Settings) -> None:
        async with open_database(db_settings) as database, output_lock:
            requested = Selection(destination=destination, topic=topic, since=since)
            selection, time_range = await resolve_and_print_range(database, requested, "inserted")
            jobs = try_requests(database, configured, selection, limit=limit, database_name=db_settings.database.name)
            await (_print_json(destination, time_range, jobs) if as_json else _print_text(destination, jobs))

    return await run_on_all(context, settings, work, reject_empty_list=False)


@dataclass(frozen=True, slots=True)
class _JsonHeader:
    destination: str


async def _print_json(destination: str, time_range: TimeRange | None, jobs: AsyncIterator[JobRequestPreview]) -> None:
    """Streams the previews as one JSON object. After an error, the JSON stays unclosed to show it is incomplete."""
    first = await anext(jobs, None)
    click.echo(output.as_json(_JsonHeader(destination), time_range).removesuffix("}") + ', "jobs": [', nl=False)
    try:
        click.echo(output.json_line(asdict(first)) if first else "", nl=False)
        async for preview in jobs:
            click.echo(f", {output.json_line(asdict(preview))}", nl=False)
        click.echo("]}", nl=False)
    finally:
        click.echo()


async def _print_text(destination: str, jobs: AsyncIterator[JobRequestPreview]) -> None:
    tested = dead = 0
    async for preview in jobs:
        tested, dead = tested + 1, dead + (preview.request.fault is not None)
        print_text(printable(f"job {preview.id}, {preview.topic}: {request_line(preview.request)}"))
        print_text(f"  {request_body_text(preview.request) or 'the unmodified payload'}\n")
    print_text(f"{pluralize(tested, 'job')} for {destination} tested; {dead} would be dead-lettered")
