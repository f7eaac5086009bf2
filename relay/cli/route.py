"""`relay route`: routes the jobs that had no subscriber."""

import asyncio

import click

from relay.cli import output
from relay.cli.multidb.targets import select_database
from relay.cli.options import (
    SEND_AGAIN_EPILOG,
    by_option,
    dry_run_option,
    json_option,
    topic_option,
    why_option,
)
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, open_database, report_on_error, stop_on_signal
from relay.operator.bulk.route import Routed
from relay.operator.bulk.route import route as route_unrouted


@click.command(epilog=SEND_AGAIN_EPILOG)
@topic_option
@click.option("--force", is_flag=True, help="Also route jobs that may arrive after a newer job of their entity.")
@dry_run_option
@by_option
@why_option
@json_option
@async_command
async def route(
    context: click.Context, *, topic: str | None, force: bool, dry_run: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Route jobs that had no subscriber to the destinations that now subscribe to their topics.

    Jobs are routed in order. If multiple destinations subscribe, the destination whose name sorts first receives the
    original job. Every other destination receives a copy with a new id and the same idempotency key.

    A job that could arrive after a newer job of its entity is skipped, and the command exits with code 5.

    With --dry-run, the command lists each topic that has unrouted jobs, with its job count and current subscribers.

    \b
    Example: relay sync && relay route --topic "order.*" --dry-run
    """
    routed, stop = Routed(dry_run), asyncio.Event()
    text = output.as_json if as_json else output.routed_text
    async with open_database(await select_database(context), wake=not dry_run) as database:
        with stop_on_signal(stop), report_on_error(lambda: text(routed)), ProgressDisplay() as progress:
            await route_unrouted(
                database, routed, actor=by, topic=topic, why=why, force=force, stop=stop, progress=progress
            )
    click.echo(text(routed))
    if routed.left:
        reason = "another session has locked the job, or an earlier job for the same entity; try again"
        print_notice(f"{routed.left} not routed: {reason}")
    if routed.skipped:
        print_notice(
            f"{routed.skipped} skipped: newer jobs of their entities may arrive first. Repeat the command with --force "
            "to send them anyway, or discard them with `relay job cancel --unrouted`."
        )
    if routed.dead:
        print_notice(f"{routed.dead} kept as dead letters: newer jobs started meanwhile; see `relay dead list`")
    return 5 if routed.left or routed.skipped or routed.dead else 0
