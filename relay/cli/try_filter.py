"""`relay try-filter`: tests a payload filter against recent jobs without changing them."""

from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.bulk import resolve_and_print_range
from relay.cli.multidb.targets import run_on_all
from relay.cli.options import add_options, destination_argument, json_option, since_option, topic_option
from relay.cli.printing import print_notice, print_text
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.config.filter_text import read_filter
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.trials.filter_trial import Trial, try_filter
from relay.text.counts import pluralize
from relay.text.escaping import printable

# The maximum number of example job ids in each row of the result table.
_MAX_EXAMPLE_IDS = 5


@click.command(name="try-filter")
@destination_argument
@click.option(
    "--filter", "written", metavar="YAML", help="Filter to test.  [default: the destination's configured filter]"
)
@add_options(topic_option, since_option("inserted"))
@click.option(
    "--limit", default=1_000, show_default=True, type=click.IntRange(1, 10_000), help="Maximum number of jobs to test."
)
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
    """Test a payload filter against DESTINATION's most recent jobs.

    The command reports which jobs the filter would send or discard. It reads jobs in any status and does not modify
    them. With --json, the output includes the id of every job tested.

    \b
    Example: relay try-filter billing --filter '{path: $.total, gte: 100}'
    """
    settings = load_settings(context)
    section = settings.destinations.get(destination)
    payload_filter = (
        read_filter("--filter", written, print_notice) if written is not None else section.filter if section else None
    )

    async def work(db_settings: Settings) -> None:
        async with open_database(db_settings) as database:
            await Destinations(database).reject_unknown(destination, db_settings.destinations)
            if payload_filter is None:
                raise click.UsageError(f"{destination} has no filter in this configuration; pass one with --filter")
            requested = Selection(destination=destination, topic=topic, since=since)
            selection, time_range = await resolve_and_print_range(database, requested, "inserted")
            trial = await try_filter(database, payload_filter, selection, limit=limit)
        if as_json:
            click.echo(output.as_json(trial, time_range))
        else:
            print_text(_result_text(trial))

    return await run_on_all(context, settings, work, reject_empty_list=False)


def _result_text(trial: Trial) -> str:
    results = {"sent": trial.passed, "filtered": trial.filtered, "sent (unreadable body)": trial.unreadable}
    rows = [(name, str(len(ids)), " ".join(map(str, ids[:_MAX_EXAMPLE_IDS])) or "-") for name, ids in results.items()]
    job_count = pluralize(sum(map(len, results.values())), "job")
    headline = f"{job_count} for {trial.destination} tested with {printable(trial.filter)}"
    return "\n".join([headline, *output.table([("WOULD BE", "JOBS", "NEWEST"), *rows])])
