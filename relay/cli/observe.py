"""The commands that show the outbox as a whole and change nothing: `status`, `tail` and `operations`."""

import asyncio

import click

from relay.cli import output
from relay.cli.job_output import attempt_text
from relay.cli.options import (
    JOB_ID,
    complete_destination,
    destination_option,
    json_option,
)
from relay.cli.runner import async_command, load_settings, open_database, stop_on_signal
from relay.cli.status_output import destination_text, status_text
from relay.config.resolve import resolve_destination
from relay.errors import RelayError
from relay.model.endpoint import ALL_ENDPOINTS
from relay.operator.audit import audit_log
from relay.operator.configured import DestinationView, configured
from relay.operator.registry import Destinations, no_such_destination
from relay.operator.tail import tail as follow


@click.command()
@click.argument("destination", required=False, shell_complete=complete_destination)
@json_option
@async_command
async def status(context: click.Context, *, destination: str | None, as_json: bool) -> None:
    """Show the number of jobs in each state by destination, a line about all endpoints, and the live replicas.

    With DESTINATION, show only this one, and its URL, limits and retry policy as configured on this machine.

    A count stops at 2000 divided by the number of destinations, but not below 20: `2000+` means 2000 or more.
    BLOCKED counts jobs that wait for an earlier job of their entity, BLOCKED BY DEAD entities blocked by a dead job.
    The last column says what keeps replicas from sending: a pause, an open circuit breaker, a Retry-After.

    \b
    Example: relay status --json | jq '.destinations[] | {name, due, oldest_due_age_s}'
    """
    settings = load_settings(context)
    async with open_database(settings) as database:
        found = await Destinations(database).status()
    if destination is None:
        click.echo(output.as_json(found) if as_json else status_text(found))
        return
    known = {each.name: each for each in found.destinations}
    if destination not in known:
        raise RelayError(no_such_destination(destination, known))
    own = settings.destinations.get(destination)
    # Credentials that are missing on this machine are not shown anyway.
    shown = None if own is None else configured(resolve_destination(destination, own, []))
    view = DestinationView(known[destination], shown)
    click.echo(output.as_json(view) if as_json else destination_text(view, found.cap))


@click.command()
@destination_option
@click.option("--entity", "entity_key", metavar="KEY", help="Only with this entity key.")
@json_option
@async_command
async def tail(context: click.Context, *, destination: str | None, entity_key: str | None, as_json: bool) -> None:
    """Follow attempts as they end, and jobs as rules discard them, until Ctrl-C.

    It reads the database every second, at most 1,000 failed attempts and 1,000 finished jobs each time. Finished jobs
    are missing if retention.done_s is 0.

    \b
    Example: relay tail --destination billing
    """
    settings, stop = load_settings(context), asyncio.Event()
    async with open_database(settings) as database:
        if destination is not None and destination != ALL_ENDPOINTS:
            await Destinations(database).refuse_unknown_filter(destination, settings.destinations)
        with stop_on_signal(stop):
            async for each in follow(database, stop, destination=destination, entity_key=entity_key):
                click.echo(output.as_json(each) if as_json else attempt_text(each))


@click.command()
@destination_option
@click.option("--job", "job_id", metavar="ID", type=JOB_ID, help="Only for this job.")
@click.option("--limit", default=100, show_default=True, type=click.IntRange(min=1), help="List at most this many.")
@json_option
@async_command
async def operations(
    context: click.Context, *, destination: str | None, job_id: int | None, limit: int, as_json: bool
) -> None:
    """List who did what, newest first.

    These are the changes of jobs, destinations and endpoints, also those that tenants made, and test deliveries.

    \b
    Example: relay operations --destination billing --limit 20
    """
    async with open_database(load_settings(context)) as database:
        found = await audit_log(database, destination=destination, job_id=job_id, limit=limit)
    if as_json:
        for each in found:
            click.echo(output.as_json(each))
    else:
        click.echo(output.operations_text(found))
