"""The long-running commands: `relay run` and `relay portal`."""

import sys

import click

from relay.cli.options import duration_callback
from relay.cli.runner import async_service, fail, load_settings
from relay.config.value_types import YEAR_S
from relay.telemetry import configure_logging


@click.command()
@click.option("--migrate", is_flag=True, help="Migrate the schema and sync the destinations before starting.")
@click.option("--until-idle", is_flag=True, help="Deliver the jobs that are due, print a summary and exit.")
@click.option(
    "--time-limit",
    "time_limit_s",
    metavar="DURATION",
    callback=duration_callback,
    help="With --until-idle, stop starting new jobs after this duration, such as 50s.  [default: database.visit_s]",
)
@click.option("--json", "as_json", is_flag=True, help="With --until-idle, print the summary as JSON.")
@async_service
async def run(
    context: click.Context, *, migrate: bool, until_idle: bool, time_limit_s: float | None, as_json: bool
) -> None:
    """Start a relay process (a replica) that delivers jobs.

    On SIGTERM or SIGINT, the replica shuts down gracefully: it finishes in-flight requests and releases its other jobs.
    A second signal, at least 1 s later, aborts the in-flight requests.

    Use --migrate to run `relay migrate` and `relay sync` first. If either fails, the replica exits with that command's
    message and exit code. Unlike those commands, the replica removes no topics, and waits for a locked table
    indefinitely, except with --until-idle. Multiple replicas can start this way concurrently. The option is rejected if
    the configuration has a `databases` section.

    With --migrate, the replica also creates the configured captures and restores lost triggers, but never changes or
    removes a capture. If it cannot apply a capture, it logs a warning and starts anyway.

    Do not use --migrate from cron, where every run would repeat both steps, or with separate database roles, because
    the replica would need the schema owner's login. In these cases, run the two commands once per deployment.

    Use --until-idle to deliver the jobs that are due and then exit, for example from cron or at the end of a batch job.
    In this mode, the replica waits for rate limits and busy receivers, but not for paused destinations, outages or
    future retries. It does not listen on a port or reload its configuration. Set database.visit_s to the interval
    between runs. Runs can safely overlap with each other and with long-running replicas.

    With --until-idle, failed deliveries do not affect the exit code, but an unreachable or unusable database does, as
    does a broken query capture. In the --json summary, `ended` is idle, time_limit or signal.

    \b
    Example: relay --config /etc/relay/relay.yaml run
    Example: relay run --migrate
    Example: relay run --until-idle --time-limit 50s
    """
    if not until_idle and (as_json or time_limit_s is not None):
        raise click.UsageError(f"{'--json' if as_json else '--time-limit'} needs --until-idle")
    if time_limit_s is not None and not 0 < time_limit_s <= YEAR_S:
        raise click.UsageError("--time-limit must be more than 0s, and at most a year")
    # Imported lazily, because the runtime is slow to import and `relay portal` and `relay run --help` do not need it.
    from relay.cli.run_output import report_summary  # noqa: PLC0415
    from relay.runtime.run import run as run_replica  # noqa: PLC0415

    settings = load_settings(context)
    if migrate and settings.databases.is_present:
        raise click.UsageError(
            "--migrate cannot be used with a databases section, because one unreachable database would stop all "
            "deliveries; run `relay migrate` and `relay sync` separately, then `relay run`"
        )
    configure_logging(settings.log.level, settings.log.format)
    limit_s = (time_limit_s or settings.database.visit_s) if until_idle else None
    await run_replica(
        settings,
        on_error=fail,
        on_summary=lambda summary: sys.exit(report_summary(summary, json=as_json)),
        time_limit_s=limit_s,
        migrate=migrate,
    )


@click.command()
@click.option("--host", metavar="ADDRESS", help="Address to listen on.  [default: portal.host]")
@click.option("--port", type=click.IntRange(1, 65_535), help="Port to listen on.  [default: portal.port]")
@async_service
async def portal(context: click.Context, *, host: str | None, port: int | None) -> None:
    """Serve the self-service customer portal in a separate process.

    This process does not deliver jobs, so heavy portal traffic cannot slow down deliveries. It runs until it receives
    SIGTERM. The configuration must have `endpoints` and `portal` sections.

    \b
    Example: relay portal --host 0.0.0.0 --port 8081
    """
    from relay.runtime.portal import run as run_portal  # noqa: PLC0415 - slow to import

    settings = load_settings(context)
    configure_logging(settings.log.level, settings.log.format)
    await run_portal(settings, host=host, port=port)
