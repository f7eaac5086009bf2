"""Commands that show and rotate endpoints' signing secrets, and re-encrypt their credentials with a new key."""

import click

from relay.cli import output
from relay.cli.endpoints import text
from relay.cli.endpoints.common import change_options, name_argument, open_for_endpoint, require_policy, secret_option
from relay.cli.multidb.targets import run_on_all
from relay.cli.options import dry_run_option, json_option
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.operator.endpoints import secret_rotation
from relay.operator.endpoints.rekey import RekeyResult
from relay.operator.endpoints.rekey import rekey as rekey_all
from relay.text.copy_advice import with_copy_warning
from relay.text.counts import pluralize


def _print_secret(current: secret_rotation.CurrentSecret, *, as_json: bool) -> None:
    click.echo(output.as_json(current) if as_json else current.secret)
    if not as_json and (notice := text.rotation_notice(current)):
        print_notice(notice)


@click.command(name="secret")
@name_argument
@json_option
@async_command
async def show_secret(context: click.Context, *, name: str, as_json: bool) -> None:
    """Print an endpoint's signing secret.

    \b
    Example: relay endpoint secret ep.3f9c0a51d2e47b8816aa
    """
    async with open_for_endpoint(context, name) as scope:
        _print_secret(await secret_rotation.show_secret(scope, name), as_json=as_json)


@click.command()
@name_argument
@secret_option
@click.option("--now", is_flag=True, help="Stop signing with the old secrets immediately, for example after a leak.")
@change_options
@async_command
async def rotate(
    context: click.Context, *, name: str, secret: str | None, now: bool, by: str, why: str | None, as_json: bool
) -> None:
    """Rotate an endpoint's signing secret and print the new secret.

    Requests are signed with both the old and the new secret for the period set by endpoints.rotation_overlap_s.

    \b
    Example: relay endpoint rotate ep.3f9c0a51d2e47b8816aa
    """
    async with open_for_endpoint(context, name, by, why) as scope:
        _print_secret(
            await secret_rotation.rotate(scope, name, secret=secret, overlap_s=0 if now else None), as_json=as_json
        )


@click.command()
@dry_run_option
@change_options
@async_command
async def rekey(context: click.Context, *, dry_run: bool, by: str, why: str | None, as_json: bool) -> int:
    """Re-encrypt all endpoint credentials with the first key in endpoints.keys.

    Deploy the key to every replica first. Deliveries continue while the command runs, and you can safely interrupt it
    and run it again. Exits with code 5 if any endpoint could not be re-encrypted.

    \b
    Example: relay endpoint rekey --why "yearly rotation"
    """
    settings = load_settings(context)
    policy = require_policy(settings)

    async def work(db_settings: Settings) -> int:
        async with open_database(db_settings, wake=not dry_run) as database:
            with ProgressDisplay() as progress:
                result = await rekey_all(database, policy, actor=by, why=why, dry_run=dry_run, progress=progress)
        return _report_rekey(result, dry_run=dry_run, as_json=as_json)

    return await run_on_all(context, settings, work)


def _report_rekey(result: RekeyResult, *, dry_run: bool, as_json: bool) -> int:
    message = (
        f"{pluralize(result.rekeyed, 'endpoint')} {'would be ' if dry_run else ''}encrypted with key {result.key_id}"
    )
    output.print_result(result, message, json=as_json)
    if result.locked:
        print_notice(
            f"{pluralize(result.locked, 'endpoint')} skipped: locked by another session; run the command again"
        )
    if result.unreadable:
        print_notice(
            f"{pluralize(result.unreadable, 'endpoint')} skipped: no key in endpoints.keys decrypts them; "
            + with_copy_warning("add the missing key")
        )
    return 5 if result.locked or result.unreadable else 0


COMMANDS = (show_secret, rotate, rekey)
