"""The command line: its commands and exit codes.

| code | meaning                                                                                                 |
|------|---------------------------------------------------------------------------------------------------------|
| 0    | success                                                                                                 |
| 1    | `check`, `migrate --check`, `ping`, `endpoint test` or `demo` found a fault; or you declined to confirm |
| 2    | wrong usage or invalid configuration                                                                    |
| 3    | the database is unreachable or refuses this user                                                        |
| 4    | the database schema is missing, or this version cannot use it                                           |
| 5    | refused, in whole or in part; standard error says why                                                   |
| 6    | standard output cannot be written; the command may have taken effect                                    |
| 130  | interrupted; commands for many jobs print how many they changed                                         |
| 141  | the pipe of standard output was closed                                                                  |
"""

import sys
from pathlib import Path
from typing import NoReturn

import click

from relay import __version__
from relay.cli import output
from relay.cli.backfill import backfill
from relay.cli.dead import dead
from relay.cli.destination import pause, ping, resume
from relay.cli.disarm import disarm_copy
from relay.cli.endpoint import endpoint
from relay.cli.filter_trial import filter_trial
from relay.cli.ids import advance_ids
from relay.cli.job import job
from relay.cli.listen import listen
from relay.cli.observe import operations, status, tail
from relay.cli.options import json_option
from relay.cli.replay import replay
from relay.cli.route import route
from relay.cli.runner import (
    actor,
    async_command,
    async_service,
    fail,
    load_settings,
    open_database,
    remark,
    unblock_signals,
)
from relay.config import colour_unwanted
from relay.database.schema import migrate as migrations
from relay.database.schema import upgrade
from relay.errors import ConfigError, RelayError, StoppedError
from relay.operator import check as checks
from relay.operator.registry import Destinations
from relay.telemetry import configure_logging
from relay.text.escaping import escaped

_CONFIG = "Configuration file; also after the command.  [default: $RELAY_CONFIG, ./relay.yaml]"


class _Commands(click.Group):
    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Names the group that has an unknown command, such as `relay job retry` for `relay retry`."""
        try:
            return super().resolve_command(context, arguments)
        except click.UsageError as error:
            groups = [name for name, each in self.commands.items() if arguments[0] in getattr(each, "commands", ())]
            if not groups:
                raise
            meant = " or ".join(f"`relay {name} {arguments[0]}`" for name in groups)
            raise click.UsageError(f"{error.message} Did you mean {meant}?", context) from error


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100})
@click.version_option(__version__, prog_name="relay")
@click.option(
    "--config",
    "-c",
    type=click.Path(path_type=Path),
    help=_CONFIG,
)
@click.pass_context
def main(context: click.Context, config: Path | None) -> None:
    """Deliver jobs from PostgreSQL to webhooks: signed, retried, in order for each entity.

    For a first deployment, run `relay migrate`, `relay sync` and `relay check`, then start each replica with
    `relay run`.
    """
    context.obj = config
    if colour_unwanted():
        context.color = False


@main.command()
@async_service
async def run(context: click.Context) -> None:
    """Run a replica until SIGTERM.

    On the first SIGTERM or SIGINT it finishes the requests in flight and releases its other jobs; on the second it
    aborts the requests.

    \b
    Example: relay --config /etc/relay/relay.yaml run
    """
    # Importing HTTP takes longer than most commands, and too long for shell completion.
    from relay.runtime.run import run as run_replica  # noqa: PLC0415

    settings = load_settings(context)
    configure_logging(settings.log.level, settings.log.format)
    await run_replica(settings, fail=fail)


@main.command()
@click.option("--host", metavar="ADDRESS", help="Address to listen on.  [default: portal.host]")
@click.option("--port", type=click.IntRange(1, 65_535), help="Port to listen on.  [default: portal.port]")
@async_service
async def portal(context: click.Context, *, host: str | None, port: int | None) -> None:
    """Serve the customers' portal, and nothing else, until SIGTERM.

    In a process of its own, a flood of requests cannot slow deliveries. It needs the sections endpoints and portal.

    \b
    Example: relay portal --host 0.0.0.0 --port 8081
    """
    from relay.runtime.portal import run as run_portal  # noqa: PLC0415 - as in `run`

    settings = load_settings(context)
    configure_logging(settings.log.level, settings.log.format)
    await run_portal(settings, host=host, port=port)


@main.command()
@click.option("--check", "only_check", is_flag=True, help="Change nothing; exit with 1 if the schema differs.")
@click.option("--sql", is_flag=True, help="Print the migrations for another tool to apply; needs no database.")
@click.option("--after", default=0, metavar="N", help="With --sql: only migrations numbered above N.")
@async_command
async def migrate(context: click.Context, *, only_check: bool, sql: bool, after: int) -> int:
    """Migrate the database to this version's schema. Several processes may run it at the same time.

    The database user must own schema outbox, or be allowed to create it and the roles outbox_producer, outbox_relay
    and outbox_reader. If the configuration has the section endpoints, it also builds two indexes and creates the role
    outbox_endpoints. The script of --sql has neither, and --check exits with 1 until the indexes exist.

    \b
    Example: relay migrate --check || relay migrate
    """
    if sql:
        click.echo(upgrade.script(after), nl=False)
        return 0
    settings = load_settings(context)
    dsn = settings.database.current_dsn()
    if only_check:
        comparison = await migrations.compare(dsn, endpoints=settings.endpoints.is_present)
        click.echo(comparison.sentence)
        return 0 if comparison.verdict == "same" else 1
    await migrations.migrate(
        dsn,
        endpoints=settings.endpoints.is_present,
        tell=lambda text: click.echo("\n".join(map(escaped, text.split("\n")))),
    )
    return 0


@main.command()
@click.option("--retire", multiple=True, metavar="NAME", help="Stop routing to a destination that was removed.")
@json_option
@async_command
async def sync(context: click.Context, *, retire: tuple[str, ...], as_json: bool) -> int:
    """Register the configured destinations, so that new jobs are routed to them.

    Run it at each deploy: replicas do not register their destinations. It changes nothing if the registry has a higher
    registry.generation than this configuration, or if a destination has max_age_s, latest_only or a filter while a
    replica of an earlier release runs. With the section endpoints, it also writes their catalogue of topics.

    \b
    Example: relay sync --retire old-search
    """
    settings = load_settings(context)
    destinations, policy = settings.resolved_destinations(), settings.resolved_endpoints()
    if not destinations and not retire and policy is None:
        raise ConfigError(
            "destinations: none is configured; the configuration file is --config, RELAY_CONFIG or ./relay.yaml"
        )
    async with open_database(settings) as database:
        registry = Destinations(database, actor=actor())
        synced = await registry.sync(
            destinations, generation=settings.registry.generation, retire=retire, endpoints=policy
        )
        served = await registry.served()
    click.echo(output.as_json(synced) if as_json else output.sync_text(synced))
    for name in synced.registered:
        if served is not None and name not in served:
            remark(
                f"no running replica has {name} yet, so its jobs wait; if this deployment fails, "
                f"`relay sync --retire {name}` with the previous configuration stops routing to it"
            )
    for name in synced.locked:
        reason = "another session holds its row lock in outbox.destination; try again"
        remark(f"{name} was not changed: {reason}")
    return 5 if synced.locked else 0


@main.command()
@click.option("--schema", is_flag=True, help="Also compare schema outbox with what the migrations create.")
@json_option
@async_command
async def check(context: click.Context, *, schema: bool, as_json: bool) -> int:
    """Find what would keep a replica from working, and say how to fix it.

    Checks the configuration, the database, its schema and privileges, clocks and LISTEN, and that the running replicas
    have every registered destination. Exits with 1 if there is a fault, with 0 if there are only warnings.

    \b
    Example: relay check --json | jq -r 'select(.level != "ok") | .sentence'
    """
    faults = 0
    async for finding in checks.check(context.obj, compare_schema=schema):
        faults += finding.level == "fault"
        click.echo(output.as_json(finding) if as_json else output.finding_text(finding))
    return 1 if faults else 0


@main.command()
@click.option("--seconds", default=30, show_default=True, type=click.IntRange(5, 600), help="Duration in seconds.")
@click.option("--json", "as_json", is_flag=True, help="Print the summary as JSON on the last line.")
@click.option("--tenants", is_flag=True, help="Show customers with their own endpoints, one of which has an outage.")
def demo(seconds: int, as_json: bool, tenants: bool) -> None:
    """Run a demo: a shop, a receiver and two replicas, one of which is killed half-way.

    It starts a private PostgreSQL and removes it at the end.

    \b
    Example: relay demo --seconds 15
    """
    try:
        unblock_signals()
        from relay.demo.main import run as run_demo  # noqa: PLC0415 - its packages come with the demo extra

        sys.exit(run_demo(seconds, as_json, tenants=tenants))
    except ImportError as error:
        fail(RelayError(f"the demo needs more packages: run pip install '.[demo]' in a clone of the relay ({error})"))
    except RelayError as error:
        fail(error)


_COMMANDS = (
    listen,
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
    disarm_copy,
    filter_trial,
    endpoint,
)
for _command in _COMMANDS:
    main.add_command(_command)


def _set_config(context: click.Context, _: click.Parameter, config: Path | None) -> None:
    if config is not None:
        context.obj = config


def _accept_config(command: click.Command) -> None:
    """Adds `--config` to the commands below `command`, since people type it there too."""
    for each in command.commands.values() if isinstance(command, click.Group) else ():
        kind = click.Path(path_type=Path)
        each.params.append(
            click.Option(
                ["--config", "-c"], type=kind, expose_value=False, callback=_set_config, hidden=True, help=_CONFIG
            )
        )
        _accept_config(each)


_accept_config(main)


def invoke() -> NoReturn:
    """Runs the command that `sys.argv` names, and ends the process with its exit code."""
    try:
        sys.exit(main(prog_name="relay", standalone_mode=False))
    except RelayError as error:  # from what click prints itself, such as help
        fail(error)
    except click.ClickException as error:
        error.show()
        sys.exit(error.exit_code)
    except click.Abort as abort:
        if isinstance(abort.__cause__, KeyboardInterrupt):
            fail(StoppedError("interrupted"))
        click.echo("Aborted!", err=True)
        sys.exit(1)
