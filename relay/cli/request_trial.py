"""`relay try-request`."""

from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.bulk import announce_range
from relay.cli.databases import work_on_all
from relay.cli.job_output import request_line, request_result
from relay.cli.options import all_of, destination_argument, json_option, since_option, topic_option
from relay.cli.runner import async_command, load_settings, open_database
from relay.cli.voice import say
from relay.config import Settings
from relay.errors import ConfigError, UnknownDestinationError
from relay.operator.destinations.registry import no_such_destination
from relay.operator.jobs.selection import Selection
from relay.operator.trials.request_trial import RequestTrial, try_requests
from relay.text.counts import counted
from relay.text.escaping import escaped


@click.command(name="try-request")
@destination_argument
@all_of(topic_option, since_option("Inserted"))
@click.option("--limit", default=5, show_default=True, type=click.IntRange(1, 100), help="Try this many jobs.")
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
    """Show the method, path and body that the newest jobs of DESTINATION get from `requests`, and send nothing.

    It reads jobs in any status, and withholds secrets. To try a change before the replicas get it, pass a copy of the
    configuration with --config.

    \b
    Example: relay try-request slack --topic relay.job.dead
    """
    settings = load_settings(context)
    own = settings.request_makers().get(destination)
    if own is None and destination in settings.destination_names():
        raise ConfigError(settings.problems_of(destination))
    if own is None:
        raise UnknownDestinationError(no_such_destination(destination, settings.destinations))

    async def work(chosen: Settings) -> None:
        async with open_database(chosen) as database:
            asked = Selection(destination=destination, topic=topic, since=since)
            selection, time_range = await announce_range(database, asked, "inserted")
            trial = await try_requests(database, own, selection, most=limit, database_name=chosen.database.name)
        if as_json:
            click.echo(output.as_json(trial, time_range))
        else:
            say(_text(trial))

    return await work_on_all(context, settings, work, needs_rows=False)


def _text(trial: RequestTrial) -> str:
    dead = sum(each.request.fault is not None for each in trial.jobs)
    lines = [f"{counted(len(trial.jobs), 'job')} of {trial.destination} tried; {dead} would be dead"]
    for each in trial.jobs:
        lines += ["", escaped(f"job {each.id}, {each.topic}: {request_line(each.request)}")]
        lines.append(f"  {request_result(each.request) or 'the payload, as it is'}")
    return "\n".join(lines)
