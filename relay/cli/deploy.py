"""`relay migrate`: creates or upgrades the schema."""

import functools

import click

from relay.cli.multidb.targets import run_on_all
from relay.cli.options import skip_unreachable_option
from relay.cli.printing import print_notice, print_text, scope_commands
from relay.cli.runner import async_command, load_settings
from relay.config import Settings
from relay.database.schema import migrate as migrations
from relay.database.schema import upgrade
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
