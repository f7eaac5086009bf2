"""The commands to run during a deployment: `relay migrate` and `relay sync`."""

import functools
from dataclasses import replace

import click

from relay.cli import output
from relay.cli.multidb.targets import run_on_all, targets_all
from relay.cli.options import json_option, skip_unreachable_option
from relay.cli.printing import print_notice, print_text, scope_commands
from relay.cli.runner import async_command, current_actor, load_settings, open_database
from relay.config import Settings
from relay.database.schema import migrate as migrations
from relay.database.schema import upgrade
from relay.errors import ConfigError
from relay.operator.destinations.registry import (
    NOTHING_TO_SYNC_ERROR,
    Destinations,
    SyncResult,
    locked_destination_error,
)
from relay.operator.subscriptions.removed_topics import count_removed_topic_jobs
from relay.rules.matching.listing import build_listing
from relay.text.escaping import printable


@click.command()
@click.option(
    "--check",
    "only_check",
    is_flag=True,
    help="Check the schema version without migrating. Exit with code 1 if it differs.",
)
@click.option(
    "--sql", is_flag=True, help="Print the migration SQL for another tool to apply. Does not connect to the database."
)
@click.option("--after", default=0, metavar="N", help="With --sql, print only the migrations after number N.")
@click.option(
    "--roles/--no-roles",
    default=None,
    help="Use the relay's roles, or install without them.  [default: database.roles]",
)
@skip_unreachable_option
@async_command
async def migrate(
    context: click.Context, *, only_check: bool, sql: bool, after: int, roles: bool | None, skip_unreachable: bool
) -> int:
    """Create the outbox schema, or upgrade it to this version.

    The database user must own the outbox schema or have permission to create it. It is safe to run this command from
    multiple processes concurrently.

    The command also creates the outbox_producer, outbox_relay and outbox_reader roles. If the user cannot create roles,
    the outbox is installed without them, for use with a single database login.

    A new outbox stores large payloads compressed. See `relay compression`.

    If the configuration has an `endpoints` section, the command also builds two indexes and creates the
    outbox_endpoints role. The --sql output does not include those indexes or that role, and --check exits with code 1
    until the indexes exist.

    \b
    Example: relay migrate --check || relay migrate
    """
    if sql:
        click.echo(upgrade.build_script(after, one_login=roles is False, trusts_roles=bool(roles)), nl=False)
        return 0
    work = _check_schema_version if only_check else functools.partial(_migrate, roles=roles)
    return await run_on_all(
        context, load_settings(context), work, skip_unreachable=skip_unreachable, reject_empty_list=False
    )


def _warn(text: str) -> None:
    print_notice(f"warning: {text}")


async def _check_schema_version(settings: Settings) -> int:
    comparison = await migrations.compare_schema_version(
        settings.database.current_dsn(),
        endpoints=settings.endpoints.is_present,
        connect_timeout_s=settings.database.connect_timeout_s,
        warn=_warn,
    )
    print_text(scope_commands(comparison.message))
    return 0 if comparison.status == "same" else 1


async def _migrate(settings: Settings, *, roles: bool | None) -> None:
    await migrations.migrate(
        settings.database.current_dsn(),
        endpoints=settings.endpoints.is_present,
        roles=roles,
        initial_roles=settings.database.roles,
        connect_timeout_s=settings.database.connect_timeout_s,
        report=lambda text: print_text("\n".join(map(printable, text.split("\n")))),
        warn=_warn,
    )


@click.command()
@click.option(
    "--retire",
    multiple=True,
    metavar="NAME",
    help="Stop routing jobs to a destination that you removed from the configuration.",
)
@click.option(
    "--drop-topic",
    "drop_topics",
    multiple=True,
    metavar="TOPIC",
    help="Remove a topic that you removed from endpoints.topics, even if endpoints subscribe to it.",
)
@click.option(
    "--inherit",
    multiple=True,
    metavar="NAME",
    help="Send a retired destination's undelivered jobs to the new URL that reuses its name.",
)
@skip_unreachable_option
@json_option
@async_command
async def sync(
    context: click.Context,
    *,
    retire: tuple[str, ...],
    drop_topics: tuple[str, ...],
    inherit: tuple[str, ...],
    skip_unreachable: bool,
    as_json: bool,
) -> int:
    """Register the configured destinations so that new jobs are routed to them.

    Run this command on every deployment. If you start replicas with `relay run --migrate`, run it only to remove a
    topic or destination. If the configuration has an `endpoints` section, the command also updates the catalog of
    topics that customers can subscribe to.

    The command makes no changes if a previous sync used a higher registry.generation (the rollout number). It also
    makes no changes if running replicas serve one of the destinations with another URL and entirely different topics.

    \b
    Example: relay sync --retire old-search
    """
    settings = load_settings(context)
    destinations, policy = settings.resolved_destinations(), settings.resolved_endpoints()
    if not destinations and not retire and policy is None:
        raise ConfigError(NOTHING_TO_SYNC_ERROR)
    if drop_topics and policy is None:
        raise ConfigError("--drop-topic needs a configuration with an `endpoints` section")
    if listed := [topic for topic in drop_topics if topic in settings.endpoints.topics]:
        raise ConfigError(f"{', '.join(listed)}: still configured; remove it from endpoints.topics before you drop it")
    if missing := sorted(set(inherit) - {each.name for each in destinations}):
        raise ConfigError(f"{', '.join(missing)}: --inherit needs a destination that is in the configuration")
    is_multidb, found_names = targets_all(context, settings), set[str]()

    async def work(db_settings: Settings) -> int:
        async with open_database(db_settings, wake=True) as database:
            registry, to_retire = Destinations(database, actor=current_actor()), retire
            if is_multidb and retire:
                # Retire only the destinations that this database knows. A newer database may never have had some of
                # them.
                existing = {*db_settings.destinations, *(entry.name for entry in await registry.registered())}
                to_retire = tuple(name for name in retire if name in existing)
                found_names.update(to_retire)
            generation = db_settings.registry.generation
            synced = await registry.sync(
                destinations,
                generation=generation,
                retire=to_retire,
                endpoints=policy,
                drop_topics=drop_topics,
                inherit=inherit,
            )
            listing = build_listing(destinations, db_settings.endpoints.topics)
            synced = replace(synced, waiting=await count_removed_topic_jobs(database, synced.unlisted, listing))
            return _report_sync(synced, await registry.served_names(), as_json=as_json)

    code = await run_on_all(context, settings, work, skip_unreachable=skip_unreachable, reject_empty_list=False)
    if is_multidb and (unknown := sorted(set(retire) - found_names)):
        print_notice(f"{', '.join(unknown)}: not retired, because it is not registered in any of the synced databases")
        return code or 5
    return code


def _report_sync(synced: SyncResult, served: set[str] | None, *, as_json: bool) -> int:
    output.print_result(synced, output.sync_text(synced), json=as_json)
    for name in synced.registered:
        if served is not None and name not in served:
            print_notice(
                f"no running replica serves {name} yet, so its jobs will wait; if this deployment fails, run "
                f"`relay sync --retire {name}` with the previous configuration to stop routing to it"
            )
    for name in synced.locked:
        print_notice(locked_destination_error(name))
    return 5 if synced.locked else 0
