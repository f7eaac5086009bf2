"""What the commands for endpoints share: their database and tenant, and options that may name a secret."""

import contextlib
from collections.abc import AsyncIterator

import click

from relay.cli.multidb.targets import select_database
from relay.cli.options import add_options, by_option, json_option, why_option
from relay.cli.runner import current_actor, open_database
from relay.config import Settings
from relay.config.secrets import from_option
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.errors import ConfigError
from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints.administration import find_tenant

name_argument = click.argument("name")
change_options = add_options(by_option, why_option, json_option)


def resolve_secret(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Returns the text that `env:NAME` or `file:PATH` names. Raises BadParameter for anything else."""
    try:
        return None if value is None else from_option(value).text()
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


def resolve_text_or_secret(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Like `resolve_secret`, but any other text stands for itself."""
    is_reference = value is not None and value.startswith(("env:", "file:"))
    return resolve_secret(context, parameter, value) if is_reference else value


secret_option = click.option(
    "--secret",
    metavar="REFERENCE",
    callback=resolve_secret,
    help="Use an existing signing secret, read from env:NAME or file:PATH.",
)


def require_policy(settings: Settings, *, needs_keys: bool = True) -> EndpointPolicy:
    """Returns the section `endpoints`. Raises ConfigError if it is missing, or with `needs_keys` if its keys are."""
    policy = settings.resolved_endpoints() if needs_keys else settings.endpoints_for_reading()
    if policy is None:
        raise ConfigError("endpoints: this section is missing; docs/produce/endpoints.md shows how to add it")
    return policy


@contextlib.asynccontextmanager
async def open_with_policy(
    context: click.Context, *, wake: bool, needs_keys: bool = True
) -> AsyncIterator[tuple[Database, EndpointPolicy]]:
    """Opens the database, and yields it with the section `endpoints`. Raises ConfigError as `require_policy` does."""
    settings = await select_database(context)
    policy = require_policy(settings, needs_keys=needs_keys)
    async with open_database(settings, wake=wake) as database:
        yield database, policy


@contextlib.asynccontextmanager
async def open_for_tenant(
    context: click.Context, tenant: str, by: str, why: str | None, *, dry_run: bool = False
) -> AsyncIterator[TenantScope]:
    """Opens the database for a change of one tenant."""
    async with open_with_policy(context, wake=not dry_run) as (database, policy):
        yield TenantScope(database, policy, tenant, by, why)


@contextlib.asynccontextmanager
async def open_for_endpoint(
    context: click.Context, name: str, by: str | None = None, why: str | None = None, *, needs_keys: bool = True
) -> AsyncIterator[TenantScope]:
    """Opens the database for the tenant that owns an endpoint; only a change has `by`. Raises NotFoundError."""
    async with open_with_policy(context, wake=by is not None, needs_keys=needs_keys) as (database, policy):
        yield TenantScope(database, policy, await find_tenant(database, name), by or current_actor(), why)
