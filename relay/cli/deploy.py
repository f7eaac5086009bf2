"""The commands of a deployment: `migrate`, `sync` and `check`."""

import click

from relay.cli import output
from relay.cli.options import json_option
from relay.cli.runner import actor, async_command, load_settings, open_database, remark
from relay.database.schema import migrate as migrations
from relay.database.schema import upgrade
from relay.errors import ConfigError
from relay.operator import check as checks
from relay.operator.registry import Destinations
from relay.text.escaping import escaped


@click.command()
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


@click.command()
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


@click.command()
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
