"""The commands that show the outbox as a whole and change nothing: `status`, `tail` and `operations`."""

import asyncio
import contextlib
import functools
from dataclasses import replace

import click

from relay.cli import output
from relay.cli.databases import cover, covers_all, one_database, read_all
from relay.cli.job_output import attempt_text
from relay.cli.lists import Found, print_list
from relay.cli.options import (
    JOB_ID,
    complete_destination,
    destination_option,
    json_option,
)
from relay.cli.overview import overview_text, seen, seen_json
from relay.cli.runner import async_command, load_settings, open_database, stop_on_signal
from relay.cli.status_output import destination_text, status_text
from relay.config import Settings
from relay.config.resolve import resolve_destination
from relay.errors import UnknownDestinationError
from relay.model.endpoint import ALL_ENDPOINTS
from relay.operator.audit import Operation, audit_log
from relay.operator.configured import DestinationView, configured
from relay.operator.registry import Destinations, no_such_destination
from relay.operator.status import Status
from relay.operator.tail import tail as follow


@click.command()
@click.argument("destination", required=False, shell_complete=complete_destination)
@json_option
@async_command
async def status(context: click.Context, *, destination: str | None, as_json: bool) -> int:
    """Show the number of jobs in each state by destination, a line about all endpoints, and the live replicas.

    With DESTINATION, show only this one, and its URL, limits and retry policy as configured on this machine.

    A count stops at 2000 divided by the number of destinations, but not below 20: `2000+` means 2000 or more.
    BLOCKED counts jobs that wait for an earlier job of their entity, BLOCKED BY DEAD entities blocked by a dead job.
    The last column says what keeps replicas from sending: a pause, an open circuit breaker, a Retry-After.

    Of several databases, show the first 20, those with trouble first, and the sums for each destination. --json prints
    a line for every database, with the keys database, troubles and error added.

    \b
    Example: relay status --json | jq '.destinations[] | {name, due, oldest_due_age_s}'
    """
    settings = load_settings(context)
    if covers_all(context, settings):
        covered = await read_all(context, settings, functools.partial(_status, destination=destination))
        databases = seen(covered.outcomes)
        for line in map(seen_json, databases) if as_json else [overview_text(databases)]:
            click.echo(line)
        return covered.conclude()
    found = await _status(await one_database(context, settings), destination)
    if destination is None:
        output.print_result(found, status_text(found), json=as_json)
        return 0
    own = settings.destinations.get(destination)
    # Credentials that are missing on this machine are not shown anyway.
    shown = None if own is None else configured(resolve_destination(destination, own, []))
    view = DestinationView(found.destinations[0], shown)
    output.print_result(view, destination_text(view, found.cap), json=as_json)
    return 0


async def _status(settings: Settings, destination: str | None) -> Status:
    """Returns the status of a database; with a `destination`, only what concerns that."""
    async with open_database(settings) as database:
        found = await Destinations(database).status()
    if destination is None:
        return found
    known = {each.name: each for each in found.destinations}
    if destination not in known:
        raise UnknownDestinationError(no_such_destination(destination, known))
    lanes = [each for each in found.lanes if each.destination == destination]
    return replace(found, destinations=[known[destination]], lanes=lanes, unrouted=0, endpoints=None)


@click.command()
@destination_option
@click.option("--entity", "entity_key", metavar="KEY", help="Only with this entity key.")
@json_option
@async_command
async def tail(context: click.Context, *, destination: str | None, entity_key: str | None, as_json: bool) -> int:
    """Follow attempts as they end, and jobs as rules discard them, until Ctrl-C.

    It reads the database every second, at most 1,000 failed attempts and 1,000 finished jobs each time. Finished jobs
    are missing if retention.done_s is 0. It follows up to 32 databases, with a connection to each.

    \b
    Example: relay tail --destination billing
    """
    settings, stop = load_settings(context), asyncio.Event()

    async def work(own: Settings) -> None:
        async with open_database(own) as database:
            if destination is not None and destination != ALL_ENDPOINTS:
                await Destinations(database).refuse_unknown_filter(destination, own.destinations)
            with contextlib.nullcontext() if several else stop_on_signal(stop):
                async for each in follow(database, stop, destination=destination, entity_key=entity_key):
                    output.print_result(each, attempt_text(each), json=as_json)

    several = covers_all(context, settings)
    with stop_on_signal(stop) if several else contextlib.nullcontext():
        covered = await cover(context, settings, work, endless=True)
    return covered.conclude()


@click.command()
@destination_option
@click.option("--job", "job_id", metavar="ID", type=JOB_ID, help="Only for this job.")
@click.option("--limit", default=100, show_default=True, type=click.IntRange(min=1), help="List at most this many.")
@json_option
@async_command
async def operations(
    context: click.Context, *, destination: str | None, job_id: int | None, limit: int, as_json: bool
) -> int:
    """List who did what, newest first.

    These are the changes of jobs, destinations and endpoints, also those that tenants made, and test deliveries.

    \b
    Example: relay operations --destination billing --limit 20
    """
    settings = load_settings(context)
    if job_id is not None:
        await one_database(context, settings)

    async def read(own: Settings) -> Found[Operation]:
        async with open_database(own) as database:
            return Found(await audit_log(database, destination=destination, job_id=job_id, limit=limit))

    def newest(rows: list[tuple[str, Operation]]) -> list[tuple[str, Operation]]:
        return sorted(rows, key=lambda row: row[1].at, reverse=True)[:limit]

    return await print_list(context, settings, read, output.operations_text, as_json=as_json, merged=newest)
