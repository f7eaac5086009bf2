"""The commands that add, find, change and delete endpoints, and that erase a tenant."""

from collections.abc import Awaitable, Callable
from typing import Any

import click

from relay.cli import output
from relay.cli.endpoints import text
from relay.cli.endpoints.session import (
    change_options,
    name_argument,
    of_endpoint,
    of_tenant,
    policy_of,
    secret_option,
    text_or_reference,
)
from relay.cli.lists import Found, print_list
from relay.cli.options import all_of, dry_run_option, json_option, yes_option
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, load_settings, open_database, require_confirmation
from relay.cli.voice import remark
from relay.config import Settings
from relay.endpoints import erasure
from relay.endpoints.scope import Scope
from relay.model.endpoints import EndpointWarning
from relay.operator.endpoints import changes, oversight, viewing
from relay.operator.endpoints.changes import Fields
from relay.operator.endpoints.saving import Saving
from relay.operator.endpoints.viewing import Endpoint
from relay.text.counts import counted
from relay.text.escaping import escaped


def _headers(context: click.Context, parameter: click.Parameter, given: tuple[str, ...]) -> dict[str, str] | None:
    pairs = [each.partition("=") for each in given]
    if not all(equals for _, equals, _ in pairs):
        raise click.BadParameter("expected NAME=VALUE", context, parameter)
    return {name: text_or_reference(context, parameter, value) or "" for name, _, value in pairs} or None


_FIELD_OPTIONS = (
    click.option(
        "--topic",
        "topics",
        metavar="TOPIC",
        multiple=True,
        callback=lambda _context, _parameter, given: given or None,
        help="A topic of the catalogue, or a pattern such as `order.*`. Repeatable.",
    ),
    click.option("--description", metavar="TEXT", help="What the endpoint is for."),
    click.option(
        "--header",
        "headers",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_headers,
        help="A header of each request. VALUE may be env:NAME or file:PATH. Repeatable.",
    ),
    click.option("--filter", metavar="JSON", help="Send only payloads that pass this filter; `null` is no filter."),
    click.option("--on-dead", type=click.Choice(["skip", "block"]), help="Whether a dead job blocks its entity."),
)


def _print(endpoint: Endpoint, *, as_json: bool) -> None:
    click.echo(output.as_json(endpoint) if as_json else text.endpoint_text(endpoint))


def _warn(warnings: list[EndpointWarning]) -> None:
    for each in warnings:
        remark(f"warning: {each.text}")


@click.command()
@click.argument("tenant")
@click.argument("url", callback=text_or_reference)
@all_of(*_FIELD_OPTIONS, secret_option)
@click.option("--key", metavar="KEY", help="Add nothing if the tenant has an endpoint with this idempotency key.")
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
    """Add an endpoint for TENANT, and print it with its signing secret. Without --topic it gets the whole catalogue.

    URL may be env:NAME or file:PATH, which keeps it out of the shell's history.

    \b
    Example: relay endpoint add acme https://acme.example/hooks --topic 'order.*'
    """
    async with of_tenant(context, tenant, by, why) as scope:
        added = await Saving().add(scope, Fields(**fields), secret=secret, idempotency_key=key)
    if not added.created:
        differs = f"; it differs in {', '.join(added.differs)}" if added.differs else ""
        remark(f"an endpoint has this key already, and was not changed{differs}")
    _warn(added.warnings)
    click.echo(output.as_json(added) if as_json else f"{text.endpoint_text(added.endpoint)}\n\n{added.secret}")


@click.command(name="list")
@click.argument("sought", metavar="[TEXT]", default="")
@click.option("--tenant", help="Only the endpoints of exactly this tenant.")
@click.option("--state", type=click.Choice(oversight.CONDITIONS), help="Only in this state.")
@click.option("--limit", default=100, show_default=True, type=click.IntRange(1, 10**6), help="List at most this many.")
@json_option
@async_command
async def list_(
    context: click.Context, *, sought: str, tenant: str | None, state: str | None, limit: int, as_json: bool
) -> int:
    """List endpoints by tenant: all, or those whose tenant, origin or name contains TEXT.

    Each has its waiting and dead jobs and, if it fails, since when and the last error. `--state failing` lists every
    endpoint whose last attempt has failed, also one that was paused or disabled afterwards. Of several
    databases, --limit applies to each.

    \b
    Example: relay endpoint list --tenant acme
    Example: relay endpoint list --state failing
    """
    settings = load_settings(context)
    policy_of(settings, needs_keys=False)

    async def read(own: Settings) -> Found[oversight.FoundEndpoint]:
        found, cursor = list[oversight.FoundEndpoint](), None
        async with open_database(own) as database:
            while True:
                most = limit - len(found)
                page = await oversight.find(database, sought, tenant=tenant, condition=state, most=most, cursor=cursor)
                found, cursor = found + page.endpoints, page.cursor
                if cursor is None or len(found) == limit:
                    break
        return Found(found, remarks=[] if cursor is None else [f"there may be more: try --limit {10 * limit}"])

    return await print_list(context, settings, read, text.found_text, as_json=as_json)


@click.command()
@name_argument
@click.option("--url", "with_url", is_flag=True, help="Also print the whole URL, and the names of the headers.")
@json_option
@async_command
async def show(context: click.Context, *, name: str, with_url: bool, as_json: bool) -> None:
    """Show an endpoint: why its deliveries wait, when the next try is, and its settings.

    \b
    Example: relay endpoint show ep.3f9c0a51d2e47b8816aa
    """
    async with of_endpoint(context, name, needs_keys=with_url) as scope:
        _print(await viewing.show(scope, name, with_url=with_url), as_json=as_json)


@click.command()
@name_argument
@click.option("--url", metavar="URL", callback=text_or_reference, help="The new URL, or env:NAME or file:PATH.")
@all_of(*_FIELD_OPTIONS)
@click.option("--no-headers", is_flag=True, help="Remove all headers.")
@change_options
@async_command
async def change(
    context: click.Context, /, *, name: str, no_headers: bool, by: str, why: str | None, as_json: bool, **fields: Any
) -> None:
    """Change an endpoint. A URL with another host, port or scheme removes the headers.

    All changes but --topic also apply to its waiting jobs.

    \b
    Example: relay endpoint change ep.3f9c0a51d2e47b8816aa --url env:NEW_URL
    """
    if no_headers:
        fields["headers"] = fields["headers"] or {}
    if Fields(**fields) == Fields():
        raise click.UsageError("nothing to change: pass an option such as --url or --topic")
    async with of_endpoint(context, name, by, why) as scope:
        changed = await Saving().change(scope, name, Fields(**fields))
    _warn(changed.warnings)
    _print(viewing.withheld(changed), as_json=as_json)


def _state_command(word: str, act: Callable[[Scope, str], Awaitable[Endpoint]], effect: str) -> click.Command:
    @click.command(name=word, help=f"{effect}\n\n\b\nExample: relay endpoint {word} ep.3f9c0a51d2e47b8816aa")
    @name_argument
    @change_options
    @async_command
    async def command(context: click.Context, *, name: str, by: str, why: str | None, as_json: bool) -> None:
        async with of_endpoint(context, name, by, why) as scope:
            changed = viewing.withheld(await act(scope, name))
        click.echo(output.as_json(changed) if as_json else escaped(f"{name} is {changed.state}: {changed.why}"))

    return command


@click.command()
@name_argument
@change_options
@async_command
async def delete(context: click.Context, *, name: str, by: str, why: str | None, as_json: bool) -> None:
    """Delete an endpoint with its secret. A replica discards its waiting jobs.

    \b
    Example: relay endpoint delete ep.3f9c0a51d2e47b8816aa --why "the customer asked for it"
    """
    async with of_endpoint(context, name, by, why) as scope:
        deleted = await changes.delete(scope, name)
    click.echo(output.as_json(deleted) if as_json else f"{name} is deleted")


@click.command(name="erase-tenant")
@click.argument("tenant")
@all_of(dry_run_option, yes_option, change_options)
@async_command
async def erase_tenant(
    context: click.Context, *, tenant: str, dry_run: bool, yes: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Delete TENANT's timers and its endpoints with their jobs, and erase its finished jobs of configured destinations.

    Jobs that a configured destination still waits for are kept, and running jobs are left. The command then exits with
    5: run it again later. It can be interrupted at any time.

    \b
    Example: relay endpoint erase-tenant acme --why "the account was closed"
    """
    require_confirmation(dry_run=dry_run, yes=yes)
    async with of_tenant(context, tenant, by, why, dry_run=dry_run) as scope:
        if not (dry_run or yes):
            click.echo(text.erased_text(await _erase_all(scope, dry_run=True), dry_run=True), err=True)
            click.confirm(f"Erase {escaped(tenant)}?", abort=True, err=True)
        erased = await _erase_all(scope, dry_run=dry_run)
    click.echo(output.as_json(erased) if as_json else text.erased_text(erased, dry_run=dry_run))
    if erased.kept:
        remark(f"{counted(erased.kept, 'job')} kept: unrouted, or not yet delivered to a configured destination")
    if erased.left:
        left = counted(erased.left, "job or timer", "jobs or timers")
        remark(f"{left} left: running, or locked by another session; try again")
    return 5 if erased.kept or erased.left else 0


async def _erase_all(scope: Scope, *, dry_run: bool) -> erasure.ErasedTenant:
    erased = await erasure.erase_tenant(scope, dry_run=dry_run)
    with ProgressDisplay() as progress:
        while erased.cursor is not None:
            progress("jobs examined", erased.deleted + erased.erased + erased.kept + erased.left, None)
            erased = erased.then(await erasure.erase_tenant(scope, cursor=erased.cursor, dry_run=dry_run))
    return erased


COMMANDS = (
    add,
    list_,
    show,
    change,
    delete,
    erase_tenant,
    _state_command("pause", changes.pause, "Keep the jobs of an endpoint, also new ones. Its tenant can resume it."),
    _state_command("resume", changes.resume, "Make an endpoint active, unless the operator has disabled it."),
    _state_command(
        "disable",
        oversight.disable,
        "Route no more jobs to an endpoint, and keep those that wait.\n\nOnly `relay endpoint enable` undoes it. The "
        "tenant's API shows the reason.",
    ),
    _state_command("enable", oversight.enable, "Make an endpoint active, whoever has paused or disabled it."),
)
