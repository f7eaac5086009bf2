"""The commands that act on one destination: `ping`, `pause` and `resume`."""

import click

from relay.cli import output
from relay.cli.multidb.kept_pauses import KeptPauses
from relay.cli.multidb.targets import run_on_all, select_database, targets_all
from relay.cli.options import (
    SEND_AGAIN_EPILOG,
    add_options,
    by_option,
    destination_argument,
    dry_run_option,
    duration_callback,
    json_option,
    not_blank,
    why_option,
)
from relay.cli.printing import print_notice, print_text
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.database.connection.errors import DATABASE_ERRORS, to_relay_error
from relay.errors import RelayError
from relay.model.fleet import HEARTBEAT_S
from relay.operator.destinations.registry import Destinations
from relay.text.escaping import printable
lazy from relay.operator.trials import ping as pinging


@click.command()
@destination_argument
@click.option("--once", is_flag=True, help="Skip the second request, which tests signature verification.")
@add_options(dry_run_option, by_option, why_option, json_option)
@async_command
async def ping(
    context: click.Context, *, destination: str, once: bool, dry_run: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Send a signed test request to DESTINATION and explain the result.

    The request uses the relay.ping topic and is sent from this machine, even if the destination is paused. Exits with
    code 1 if the request fails. With --dry-run, the command prints the request, without credentials, instead of sending
    it.

    If the request succeeds, the command sends a second request with an invalid signature to test whether the receiver
    verifies signatures. This test does not affect the exit code. It is skipped with --once or --json, and for
    destinations that are unsigned or use the `requests` setting.

    If the destination uses the `requests` setting, the test request is built from the relay.ping entry in that setting.
    If there is no such entry, the command sends an OPTIONS request and also accepts a 405 response as success.

    \b
    Example: relay ping billing
    """
    settings = await select_database(context)
    if dry_run:
        request = pinging.preview_ping(settings.resolved_destinations(), destination, settings.database.name)
        click.echo(output.as_json(request) if as_json else request.text)
        return 0
    destinations = settings.resolved_destinations()
    pinged = await pinging.ping(destinations, destination, settings.database.name)
    click.echo(output.as_json(pinged) if as_json else output.ping_text(pinged))
    if not (once or as_json) and (
        checked := await pinging.check_signature(destinations, pinged, settings.database.name)
    ):
        click.secho(printable(checked.message), fg="yellow" if checked.accepted else None)
    try:
        async with open_database(settings) as database:
            await pinging.record_ping(database, pinged, actor=by, why=why)
    except (RelayError, *DATABASE_ERRORS) as error:
        print_notice(f"not recorded in the audit log: {to_relay_error(error)}")
    return 0 if pinged.delivered else 1


@click.command()
@destination_argument
@click.option(
    "--why",
    default="paused by an operator",
    show_default=True,
    callback=not_blank,
    help="Reason for the pause, shown by `relay status`.",
)
@click.option(
    "--for",
    "for_s",
    metavar="DURATION",
    callback=duration_callback,
    help="Resume automatically after this duration, such as 30m, 2h or 7d.",
)
@add_options(dry_run_option, by_option)
@async_command
async def pause(
    context: click.Context, *, destination: str, why: str, for_s: float | None, dry_run: bool, by: str
) -> int:
    """Pause deliveries to DESTINATION on all replicas.

    Jobs stay queued and do not use up attempts. Without --for, the pause lasts until you run `relay resume`. If the
    destination is already paused, this command replaces the reason and the end time.

    A pause of all databases leaves longer pauses alone, and lists them. To replace one, pass --database.

    \b
    Example: relay pause billing --for 2h --why "their maintenance"
    """

    async def work(settings: Settings) -> None:
        async with open_database(settings, wake=not dry_run) as database:
            registry = Destinations(database, actor=by)
            await registry.reject_unknown(destination, settings.destinations)
            if dry_run:
                if shared and (kept := await registry.forecast_kept(destination, "pause", for_s=for_s)):
                    left_alone.report(settings, kept)
                else:
                    print_text(printable((await registry.forecast(destination, "pause")).sentence))
                return
            paused = await registry.pause(destination, why, for_s=for_s, shared=shared)
        if paused.kept:
            left_alone.report(settings, paused.kept)
        else:
            print_text(output.paused_text(destination, paused))

    configured = load_settings(context)
    shared, left_alone = targets_all(context, configured), KeptPauses(destination, "pause", dry_run=dry_run)
    code = await run_on_all(context, configured, work)
    left_alone.summarize()
    return code


@click.command(epilog=SEND_AGAIN_EPILOG)
@destination_argument
@click.option("--now", is_flag=True, help="Also skip any circuit breaker or Retry-After delay.")
@add_options(dry_run_option, by_option, why_option)
@async_command
async def resume(
    context: click.Context, *, destination: str, now: bool, dry_run: bool, by: str, why: str | None
) -> int:
    """Resume deliveries to DESTINATION on all replicas.

    With --now, a waiting job is sent within 5 s, regardless of retry backoff, an open circuit breaker or a Retry-After
    header. Each replica sends at most one job at first, and continues if that job succeeds.

    A resume of all databases does not end pauses that were set for one database, and lists them. To end one, pass
    --database.

    A sleeping database must wake up first. Unless web.wake_url is set, deliveries resume only when a replica next
    reconnects, which can take up to database.visit_s.

    \b
    Example: relay resume --now billing
    """

    async def work(settings: Settings) -> None:
        async with open_database(settings, wake=not dry_run) as database:
            registry = Destinations(database, actor=by)
            await registry.reject_unknown(destination, settings.destinations)
            if dry_run:
                if shared and (kept := await registry.forecast_kept(destination, "resume")):
                    left_alone.report(settings, kept)
                else:
                    print_text(printable((await registry.forecast(destination, "resume", now=now)).sentence))
                return
            probe_text = _probe_text(settings, asleep=await registry.is_asleep()) if now else ""
            if shared:
                was_paused, kept = await registry.resume_shared(destination, now=now, why=why)
            else:
                was_paused, kept = await registry.resume(destination, now=now, why=why), None
        if kept:
            left_alone.report(settings, kept)
        else:
            print_text(f"{destination} {'is resumed' if was_paused else 'was not paused'}{probe_text}")

    configured = load_settings(context)
    shared, left_alone = targets_all(context, configured), KeptPauses(destination, "resume", dry_run=dry_run)
    code = await run_on_all(context, configured, work)
    left_alone.summarize()
    return code


def _probe_text(settings: Settings, *, asleep: bool) -> str:
    if not asleep:
        return f"; a replica will send a request within {HEARTBEAT_S:g} s"
    when = "after the wake request" if settings.web.wake_url else "at the next visit, or after a wake request"
    return f"; the database is asleep, so a replica will send a request {when}"
