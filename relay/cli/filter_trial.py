"""`relay try-filter`."""

from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.bulk import announce_range
from relay.cli.databases.choice import work_on_all
from relay.cli.options import all_of, destination_argument, json_option, since_option, topic_option
from relay.cli.runner import async_command, load_settings, open_database
from relay.cli.voice import remark, say
from relay.config import Settings
from relay.config.filter_text import read_filter
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.trials.filter_trial import Trial, try_filter
from relay.text.counts import counted
from relay.text.escaping import escaped

# How many ids of each result are shown.
_EXAMPLES = 5


@click.command(name="try-filter")
@destination_argument
@click.option("--filter", "written", metavar="YAML", help="The filter to try.  [default: the configured one]")
@all_of(topic_option, since_option("Inserted"))
@click.option("--limit", default=1_000, show_default=True, type=click.IntRange(1, 10_000), help="Try this many jobs.")
@json_option
@async_command
async def filter_trial(
    context: click.Context,
    *,
    destination: str,
    written: str | None,
    topic: str | None,
    since: datetime | timedelta | None,
    limit: int,
    as_json: bool,
) -> int:
    """Say which of the newest jobs of DESTINATION a filter would discard, and change nothing.

    It reads jobs in any status. With --json, it prints the ids of all that it has tried.

    \b
    Example: relay try-filter billing --filter '{path: $.total, gte: 100}'
    """
    settings = load_settings(context)
    own = settings.destinations.get(destination)
    payload_filter = read_filter("--filter", written, remark) if written is not None else own.filter if own else None

    async def work(chosen: Settings) -> None:
        async with open_database(chosen) as database:
            await Destinations(database).refuse_unknown(destination, chosen.destinations)
            if payload_filter is None:
                raise click.UsageError(f"{destination} has no filter in this configuration; pass one with --filter")
            asked = Selection(destination=destination, topic=topic, since=since)
            selection, time_range = await announce_range(database, asked, "inserted")
            trial = await try_filter(database, payload_filter, selection, most=limit)
        if as_json:
            click.echo(output.as_json(trial, time_range))
        else:
            say(_text(trial))

    return await work_on_all(context, settings, work, needs_rows=False)


def _text(trial: Trial) -> str:
    results = {"sent": trial.passed, "filtered": trial.filtered, "sent, since unreadable": trial.unreadable}
    rows = [(name, str(len(ids)), " ".join(map(str, ids[:_EXAMPLES])) or "-") for name, ids in results.items()]
    tried = counted(sum(map(len, results.values())), "job")
    head = f"{tried} of {trial.destination} tried with {escaped(trial.filter)}"
    return "\n".join([head, *output.table([("WOULD BE", "JOBS", "NEWEST"), *rows])])
