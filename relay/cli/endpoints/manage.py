"""The commands that add, find, change and delete endpoints, and that erase a tenant."""

from collections.abc import Awaitable, Callable
from typing import Any

import click

from relay.cli import output
from relay.cli.endpoints import text
from relay.cli.endpoints.common import (
    change_options,
    name_argument,
    open_for_endpoint,
    open_for_tenant,
    require_policy,
    resolve_text_or_secret,
    secret_option,
)
from relay.cli.lists import ListResult, limit_notices, print_list
from relay.cli.options import add_options, dry_run_option, json_option, yes_option
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, load_settings, open_database, require_confirmation
from relay.config import Settings
from relay.endpoints import erasure
from relay.endpoints.scope import TenantScope
from relay.model.endpoints import EndpointWarning
from relay.operator.bulk.erase_rules import locked_responses_reason
from relay.operator.endpoints import administration, changes, viewing
from relay.operator.endpoints.changes import EndpointFields
from relay.operator.endpoints.editor import EndpointEditor
from relay.operator.endpoints.viewing import Endpoint
from relay.text.counts import pluralize
from relay.text.escaping import printable


def _parse_headers(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> dict[str, str] | None:
    pairs = [header.partition("=") for header in values]
    if not all(equals for _, equals, _ in pairs):
        raise click.BadParameter("expected NAME=VALUE", context, parameter)
    return {name: resolve_text_or_secret(context, parameter, value) or "" for name, _, value in pairs} or None


_FIELD_OPTIONS = (
    click.option(
        "--topic",
        "topics",
        metavar="TOPIC",
        multiple=True,
        callback=lambda _context, _parameter, given: given or None,
        help="Subscribe to a topic from the catalog, or a pattern such as `order.*`. Repeatable.",
    ),
    click.option("--description", metavar="TEXT", help="Description of the endpoint."),
    click.option(
        "--header",
        "headers",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_parse_headers,
        help="Custom header to send with every request. VALUE can be env:NAME or file:PATH. Repeatable.",
    ),
    click.option(
        "--filter", metavar="JSON", help="Send only payloads that match this filter. Pass `null` for no filter."
    ),
    click.option(
        "--on-dead",
        type=click.Choice(["skip", "block"]),
        help="Whether a dead letter blocks later jobs for the same entity.",
    ),
)


def _print_endpoint(endpoint: Endpoint, *, as_json: bool) -> None:
    click.echo(output.as_json(endpoint) if as_json else text.endpoint_text(endpoint))


def _warn(warnings: list[EndpointWarning]) -> None:
    for warning in warnings:
        print_notice(f"warning: {warning.text}")


@click.command()
@click.argument("tenant")
@click.argument("url", callback=resolve_text_or_secret)
@add_options(*_FIELD_OPTIONS, secret_option)
@click.option(
    "--key",
    metavar="KEY",
    help="Idempotency key. If the tenant already has an endpoint with this key, no endpoint is added.",
)
@change_options
@async_command
async def add(
    context: click.Context,
    /,
    *,
    tenant: str,
    secret: str | None,
    key: str | None,
    by: str,
    why: str | None,
    as_json: bool,
    **fields: Any,
) -> None:
    """Add an endpoint for TENANT and print its settings and signing secret.

    Without --topic, the endpoint subscribes to every topic in the catalog. To keep the URL out of your shell history,
    pass it as env:NAME or file:PATH.

    \b
    Example: relay endpoint add acme https://acme.example/hooks --topic 'order.*'
    """
    async with open_for_tenant(context, tenant, by, why) as scope:
        added = await EndpointEditor().add(scope, EndpointFields(**fields), secret=secret, idempotency_key=key)
    if not added.created:
        differs = f"; it differs in {', '.join(added.differs)}" if added.differs else ""
        print_notice(f"an endpoint with this key already exists and was not changed{differs}")
    _warn(added.warnings)
    click.echo(output.as_json(added) if as_json else f"{text.endpoint_text(added.endpoint)}\n\n{added.secret}")


@click.command(name="list")
@click.argument("sought", metavar="[TEXT]", default="")
@click.option("--tenant", help="Filter by tenant (exact match).")
@click.option("--state", type=click.Choice(administration.CONDITIONS), help="Filter by state.")
@click.option(
    "--limit", default=100, show_default=True, type=click.IntRange(1, 10**6), help="Maximum number of results."
)
@json_option
@async_command
async def list_(
    context: click.Context, *, sought: str, tenant: str | None, state: str | None, limit: int, as_json: bool
) -> int:
    """List or search endpoints, sorted by tenant.

    Pass TEXT to search by tenant, URL origin, name or description. Each row shows the number of waiting jobs and dead
    letters. For a failing endpoint, it also shows when the failures began and the last error.

    `--state failing` matches every endpoint whose last attempt failed, even if it was later paused or disabled. With
    multiple databases, --limit applies per database.

    \b
    Example: relay endpoint list --tenant acme
    Example: relay endpoint list --state failing
    """
    settings = load_settings(context)
    require_policy(settings, needs_keys=False)

    async def read(db_settings: Settings) -> ListResult[administration.FoundEndpoint]:
        found, cursor = list[administration.FoundEndpoint](), None
        async with open_database(db_settings) as database:
            while True:
                remaining = limit - len(found)
                page = await administration.find(
                    database, sought, tenant=tenant, condition=state, limit=remaining, cursor=cursor
                )
                found, cursor = found + page.endpoints, page.cursor
                if cursor is None or len(found) == limit:
                    break
        return ListResult(found, notices=limit_notices(limit, has_more=cursor is not None))

    return await print_list(context, settings, read, text.endpoints_text, as_json=as_json)


@click.command()
@name_argument
@click.option("--url", "with_url", is_flag=True, help="Also print the full URL and the custom header names.")
@json_option
@async_command
async def show(context: click.Context, *, name: str, with_url: bool, as_json: bool) -> None:
    """Show an endpoint's settings, delivery status and next retry time.

    \b
    Example: relay endpoint show ep.3f9c0a51d2e47b8816aa
    """
    async with open_for_endpoint(context, name, needs_keys=with_url) as scope:
        _print_endpoint(await viewing.show(scope, name, with_url=with_url), as_json=as_json)


@click.command()
@name_argument
@click.option("--url", metavar="URL", callback=resolve_text_or_secret, help="The new URL, or env:NAME or file:PATH.")
@add_options(*_FIELD_OPTIONS)
@click.option("--no-headers", is_flag=True, help="Remove all custom headers.")
@click.option("--force", is_flag=True, help="Save the filter even if it discards waiting jobs.")
@change_options
@async_command
async def change(
    context: click.Context,
    /,
    *,
    name: str,
    no_headers: bool,
    force: bool,
    by: str,
    why: str | None,
    as_json: bool,
    **fields: Any,
) -> None:
    """Update an endpoint's settings.

    Changing the URL's host, port or scheme removes the existing custom headers. All changes except --topic also apply
    to jobs that are already queued.

    \b
    Example: relay endpoint change ep.3f9c0a51d2e47b8816aa --url env:NEW_URL
    """
    if no_headers:
        fields["headers"] = fields["headers"] or {}
    if EndpointFields(**fields) == EndpointFields():
        raise click.UsageError("nothing to change: pass an option such as --url or --topic")
    async with open_for_endpoint(context, name, by, why) as scope:
        changed = await EndpointEditor().change(scope, name, EndpointFields(**fields), force=force)
    _warn(changed.warnings)
    _print_endpoint(viewing.redact(changed), as_json=as_json)


def _state_command(
    command_name: str, action: Callable[[TenantScope, str], Awaitable[Endpoint]], help_text: str
) -> click.Command:
    @click.command(
        name=command_name, help=f"{help_text}\n\n\b\nExample: relay endpoint {command_name} ep.3f9c0a51d2e47b8816aa"
    )
    @name_argument
    @change_options
    @async_command
    async def command(context: click.Context, *, name: str, by: str, why: str | None, as_json: bool) -> None:
        async with open_for_endpoint(context, name, by, why) as scope:
            changed = viewing.redact(await action(scope, name))
        click.echo(output.as_json(changed) if as_json else printable(f"{name} is {changed.state}: {changed.why}"))

    return command


@click.command()
@name_argument
@change_options
@async_command
async def delete(context: click.Context, *, name: str, by: str, why: str | None, as_json: bool) -> None:
    """Delete an endpoint and its secret. Its queued jobs are discarded.

    \b
    Example: relay endpoint delete ep.3f9c0a51d2e47b8816aa --why "the customer asked for it"
    """
    async with open_for_endpoint(context, name, by, why) as scope:
        deleted = await changes.delete(scope, name)
    click.echo(output.as_json(deleted) if as_json else f"{name} is deleted")


@click.command(name="erase-tenant")
@click.argument("tenant")
@add_options(dry_run_option, yes_option, change_options)
@async_command
async def erase_tenant(
    context: click.Context, *, tenant: str, dry_run: bool, yes: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Permanently erase a tenant's data.

    This deletes TENANT's timers, endpoints and endpoint jobs. It also erases the content of the tenant's finished jobs
    for destinations in the configuration file.

    The command skips running jobs and jobs that have not yet been delivered to a configured destination. In that case
    it exits with code 5, and you should run it again later. You can safely interrupt it at any time.

    \b
    Example: relay endpoint erase-tenant acme --why "the account was closed"
    """
    require_confirmation(dry_run=dry_run, yes=yes)
    async with open_for_tenant(context, tenant, by, why, dry_run=dry_run) as scope:
        if not (dry_run or yes):
            click.echo(text.erasure_text(await _erase_all(scope, dry_run=True), dry_run=True), err=True)
            click.confirm(f"Erase {printable(tenant)}?", abort=True, err=True)
        erased = await _erase_all(scope, dry_run=dry_run)
    click.echo(output.as_json(erased) if as_json else text.erasure_text(erased, dry_run=dry_run))
    if erased.kept:
        print_notice(
            f"{pluralize(erased.kept, 'job')} kept: unrouted, or not yet delivered to a configured destination"
        )
    if skipped := erased.left - erased.locked_responses:
        left = pluralize(skipped, "job or timer", "jobs or timers")
        print_notice(f"{left} skipped: running, or locked by another session; try again")
    if erased.locked_responses:
        print_notice(locked_responses_reason(erased.locked_responses))
    return 5 if erased.kept or erased.left else 0


async def _erase_all(scope: TenantScope, *, dry_run: bool) -> erasure.ErasedTenant:
    erased = await erasure.erase_tenant(scope, dry_run=dry_run)
    with ProgressDisplay() as progress:
        while erased.cursor is not None:
            progress("jobs examined", erased.deleted + erased.erased + erased.kept + erased.left, None)
            erased = erased.combine(await erasure.erase_tenant(scope, cursor=erased.cursor, dry_run=dry_run))
    return erased


COMMANDS = (
    add,
    list_,
    show,
    change,
    delete,
    erase_tenant,
    _state_command(
        "pause",
        changes.pause,
        "Pause deliveries to an endpoint.\n\nNew jobs are still queued. The tenant can resume the endpoint.",
    ),
    _state_command("resume", changes.resume, "Resume deliveries to an endpoint, unless an operator disabled it."),
    _state_command(
        "disable",
        administration.disable,
        "Disable an endpoint so that no new jobs are routed to it.\n\nQueued jobs are kept. The tenant can see the "
        "reason through the API, but cannot re-enable the endpoint. To re-enable it, run `relay endpoint enable`.",
    ),
    _state_command("enable", administration.enable, "Re-enable an endpoint, regardless of who paused or disabled it."),
)
