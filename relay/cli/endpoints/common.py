"""What the commands for endpoints share: their database and tenant, and options that may name a secret."""

import contextlib
from collections.abc import AsyncIterator

import click

from relay.cli.databases.choice import one_database
from relay.cli.options import all_of, by_option, json_option, why_option
from relay.cli.runner import actor, open_database
from relay.config import Settings
from relay.config.secrets import from_option
from relay.database.connection.pool import Database
from relay.endpoints.scope import Scope
from relay.errors import ConfigError
from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints.oversight import tenant_of

name_argument = click.argument("name")
change_options = all_of(by_option, why_option, json_option)


def secret_reference(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Returns the text that `env:NAME` or `file:PATH` names. Raises BadParameter for anything else."""
    try:
        return None if value is None else from_option(value).text()
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


def text_or_reference(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Like `secret_reference`, but any other text stands for itself."""
    is_reference = value is not None and value.startswith(("env:", "file:"))
    return secret_reference(context, parameter, value) if is_reference else value


secret_option = click.option(
    "--secret",
    metavar="REFERENCE",
    callback=secret_reference,
    help="Use an existing signing secret, read from env:NAME or file:PATH.",
)


def policy_of(settings: Settings, *, needs_keys: bool = True) -> EndpointPolicy:
    """Returns the section `endpoints`. Raises ConfigError if it is missing, or with `needs_keys` if its keys are."""
    policy = settings.resolved_endpoints() if needs_keys else settings.endpoints_for_reading()
    if policy is None:
        raise ConfigError("endpoints: this section is missing; docs/produce/endpoints.md shows how to add it")
    return policy


@contextlib.asynccontextmanager
async def opened(
    context: click.Context, *, changes: bool, needs_keys: bool = True
) -> AsyncIterator[tuple[Database, EndpointPolicy]]:
    """Opens the database, and yields it with the section `endpoints`. Raises ConfigError as `policy_of` does."""
    settings = await one_database(context)
    policy = policy_of(settings, needs_keys=needs_keys)
    async with open_database(settings, changes=changes) as database:
        yield database, policy


@contextlib.asynccontextmanager
async def of_tenant(
    context: click.Context, tenant: str, by: str, why: str | None, *, dry_run: bool = False
) -> AsyncIterator[Scope]:
    """Opens the database for a change of one tenant."""
    async with opened(context, changes=not dry_run) as (database, policy):
        yield Scope(database, policy, tenant, by, why)


@contextlib.asynccontextmanager
async def of_endpoint(
    context: click.Context, name: str, by: str | None = None, why: str | None = None, *, needs_keys: bool = True
) -> AsyncIterator[Scope]:
    """Opens the database for the tenant that owns an endpoint; only a change has `by`. Raises NotFoundError."""
    async with opened(context, changes=by is not None, needs_keys=needs_keys) as (database, policy):
        yield Scope(database, policy, await tenant_of(database, name), by or actor(), why)
