"""`relay advance-ids`: keeps job ids increasing when jobs move to another outbox."""

import click

from relay.cli import output
from relay.cli.multidb.targets import select_database
from relay.cli.options import json_option, why_option
from relay.cli.runner import async_command, current_actor, open_database
from relay.operator.restore import advance_ids as ids

_IDS_AHEAD_OF_CLOCK = (
    "relay: job ids are ahead of the database's clock, so even higher ones may have been used: run the command "
    "again with --past and the highest Relay-Sequence that any receiver has seen"
)


@click.command("advance-ids")
@click.option(
    "--past",
    metavar="ID",
    type=click.IntRange(1, ids.MAX_PAST_ID),
    help="Also advance beyond this id. Required only if ids exceed the current Unix time in microseconds.",
)
@why_option
@json_option
@async_command
async def advance_ids(context: click.Context, *, past: int | None, why: str | None, as_json: bool) -> int:
    """Advance the job id sequence past the ids that another outbox has used.

    Run this command when you move a tenant to an outbox that is already in use, before its jobs are inserted there.
    Otherwise, receivers that compare the Relay-Sequence header drop the new events. The command also repairs a sequence
    that `relay check` reports as behind its table. A new outbox, a restore or a failover needs no command.

    New ids start at the database's current Unix time in microseconds, so they have 16 digits and are below 2^53. The
    command is safe to repeat: it never lowers a sequence, modifies jobs or blocks inserts. If existing ids are already
    higher than that starting value, the command exits with code 5. In that case, set --past to the highest id ever
    used.

    \b
    Example: relay advance-ids --why "acme moves here"
    """
    async with open_database(await select_database(context), wake=True) as database:
        advanced = await ids.advance_ids(database, past=past, actor=current_actor(), why=why)
    message = f"new job ids start above {advanced.to_id}; the sequence was at {advanced.from_id}"
    click.echo(output.as_json(advanced) if as_json else message)
    if not advanced.complete:
        click.echo(_IDS_AHEAD_OF_CLOCK, err=True)
    return 0 if advanced.complete else 5
