"""The commands for operating a running relay."""

import asyncio

import click

from relay.cli import output
from relay.cli.backfill import backfill
from relay.cli.dead import dead
from relay.cli.ids import advance_ids
from relay.cli.job import job
from relay.cli.options import (
    JOB_ID,
    all_of,
    by_option,
    complete_destination,
    destination_argument,
    destination_option,
    dry_run_option,
    duration,
    json_option,
    not_blank,
    topic_option,
    why_option,
)
from relay.cli.replay import replay
from relay.cli.runner import async_command, load_settings, open_database, remark, report_on_error, stop_on_signal
from relay.cli.status_output import destination_text, status_text
from relay.config.resolve import resolve_destination
from relay.database.connection.faults import ERRORS, explained
from relay.errors import RelayError
from relay.operator.configured import DestinationView, configured
from relay.operator.registry import Destinations, no_such_destination
from relay.operator.route import Routed
from relay.operator.route import route as route_unrouted
from relay.operator.tail import tail as follow
from relay.rules.text import escaped


@click.command()
@click.argument("destination", required=False, shell_complete=complete_destination)
@json_option
@async_command
async def status(context: click.Context, *, destination: str | None, as_json: bool) -> None:
    """Show the number of jobs in each state by destination, and the live replicas.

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
@topic_option
@dry_run_option
@by_option
@why_option
@json_option
@async_command
async def route(
    context: click.Context, *, topic: str | None, dry_run: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Route unrouted jobs to the current subscribers of their topic, in id order.

    A job keeps its id for the first destination by name; the copies for the others get new ids and the same key.
    With --dry-run, also list the topics of the unrouted jobs, the number of jobs and the subscribers of each.

    \b
    Example: relay sync && relay route --topic "order.*" --dry-run
    """
    routed, stop = Routed(dry_run), asyncio.Event()
    text = output.as_json if as_json else output.routed_text
    async with open_database(load_settings(context)) as database:
        with stop_on_signal(stop), report_on_error(lambda: text(routed)):
            await route_unrouted(database, routed, actor=by, topic=topic, why=why, stop=stop)
    click.echo(text(routed))
    if routed.left:
        reason = "another session holds the row lock of the job, or of an earlier job of its entity; try again"
        remark(f"{routed.left} not routed: {reason}")
    return 5 if routed.left else 0


@click.command()
@destination_argument
@all_of(dry_run_option, by_option, why_option, json_option)
@async_command
async def ping(
    context: click.Context, *, destination: str, dry_run: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Send DESTINATION a signed test delivery, and explain the outcome.

    It has the topic relay.ping, and is sent once, from this machine, even if the destination is paused. Exits with 1
    unless the response is 2xx. With --dry-run, print the request without credentials, and send nothing.

    \b
    Example: relay ping billing
    """
    from relay.operator import ping as sending  # noqa: PLC0415 - see relay.cli.main.run

    settings = load_settings(context)
    if dry_run:
        request = sending.request(settings.resolved_destinations(), destination)
        click.echo(output.as_json(request) if as_json else request.text)
        return 0
    pinged = await sending.ping(settings.resolved_destinations(), destination)
    click.echo(output.as_json(pinged) if as_json else output.ping_text(pinged))
    try:
        async with open_database(settings) as database:
            await sending.record(database, pinged, actor=by, why=why)
    except (RelayError, *ERRORS) as error:
        remark(f"not recorded in the audit log: {explained(error)}")
    return 0 if pinged.delivered else 1


@click.command()
@destination_argument
@click.option(
    "--why",
    default="paused by an operator",
    show_default=True,
    callback=not_blank,
    help="The reason, shown by `relay status`.",
)
@click.option("--for", "for_s", metavar="DURATION", callback=duration, help="End the pause after 30m, 2h, 7d …")
@all_of(dry_run_option, by_option)
@async_command
async def pause(
    context: click.Context, *, destination: str, why: str, for_s: float | None, dry_run: bool, by: str
) -> None:
    """Stop every replica from sending to DESTINATION. Its jobs wait, and no attempt is charged.

    This replaces the reason and the end of an earlier pause: without --for, the pause lasts until `relay resume`.

    \b
    Example: relay pause billing --for 2h --why "their maintenance"
    """
    settings = load_settings(context)
    async with open_database(settings) as database:
        registry = Destinations(database, actor=by)
        await registry.refuse_unknown(destination, settings.destinations)
        if dry_run:
            click.echo(escaped((await registry.forecast(destination, "pause")).sentence))
            return
        paused = await registry.pause(destination, why, for_s=for_s)
    click.echo(output.paused_text(destination, paused))


@click.command()
@destination_argument
@click.option("--now", is_flag=True, help="Also end the waits of open circuit breakers and of a Retry-After.")
@all_of(dry_run_option, by_option, why_option)
@async_command
async def resume(
    context: click.Context, *, destination: str, now: bool, dry_run: bool, by: str, why: str | None
) -> None:
    """Let every replica send to DESTINATION again.

    With --now, each replica sends one request within 5 s, even if its circuit breaker is open or the receiver asked for
    a longer wait. If it succeeds, the replica sends more.

    \b
    Example: relay resume --now billing
    """
    settings = load_settings(context)
    async with open_database(settings) as database:
        registry = Destinations(database, actor=by)
        await registry.refuse_unknown(destination, settings.destinations)
        if dry_run:
            click.echo(escaped((await registry.forecast(destination, "resume", now=now)).sentence))
            return
        was_paused = await registry.resume(destination, now=now, why=why)
    probes = "; every replica sends it a request within 5 s" if now else ""
    click.echo(f"{destination} {'is resumed' if was_paused else 'was not paused'}{probes}")


@click.command()
@destination_option
@click.option("--entity", "entity_key", metavar="KEY", help="Only with this entity key.")
@json_option
@async_command
async def tail(context: click.Context, *, destination: str | None, entity_key: str | None, as_json: bool) -> None:
    """Follow attempts as they end, until Ctrl-C.

    It reads the database every second, at most 1,000 failed and 1,000 delivered attempts each time. Deliveries are
    missing if retention.done_s is 0.

    \b
    Example: relay tail --destination billing
    """
    settings, stop = load_settings(context), asyncio.Event()
    async with open_database(settings) as database:
        if destination is not None:
            await Destinations(database).refuse_unknown(destination, settings.destinations)
        with stop_on_signal(stop):
            async for each in follow(database, stop, destination=destination, entity_key=entity_key):
                click.echo(output.as_json(each) if as_json else output.attempt_text(each))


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

    These are redrives, discards, cancellations, retries, erasures, replays, routes, test deliveries, pauses,
    resumptions, registrations and retirements.

    \b
    Example: relay operations --destination billing --limit 20
    """
    async with open_database(load_settings(context)) as database:
        found = await Destinations(database).operations(destination=destination, job_id=job_id, limit=limit)
    if as_json:
        for each in found:
            click.echo(output.as_json(each))
    else:
        click.echo(output.operations_text(found))


COMMANDS: tuple[click.Command, ...] = (
    status,
    job,
    dead,
    replay,
    backfill,
    route,
    ping,
    pause,
    resume,
    tail,
    operations,
    advance_ids,
)
