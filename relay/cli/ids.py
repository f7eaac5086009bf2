"""The command for after a restore or a failover."""

import click

from relay.cli import output
from relay.cli.databases.choice import one_database
from relay.cli.options import json_option, why_option
from relay.cli.runner import actor, async_command, open_database
from relay.cli.voice import remark
from relay.operator.restore import advance_ids as ids

_AHEAD = (
    "relay: job ids are ahead of the database's clock, so lost transactions may have used even higher ones: run the "
    "command again with --past and the highest Relay-Sequence that any receiver has seen"
)


@click.command("advance-ids")
@click.option(
    "--past",
    metavar="ID",
    type=click.IntRange(1, ids.HIGHEST_PAST),
    help="Also pass this id; needed only if ids are ahead of the clock.",
)
@why_option
@json_option
@async_command
async def advance_ids(context: click.Context, *, past: int | None, why: str | None, as_json: bool) -> int:
    """After a restore or a failover, move job ids past every id that can have been used.

    Run it before producers continue. The database has forgotten the ids of its lost transactions, and a receiver that
    compares Relay-Sequence would drop new events with lower ids. If producers have inserted jobs with lower ids than
    older jobs, the command names them.

    New ids begin at the microseconds since 1970, by the database's clock: they have 16 digits, and are below 2^53. The
    command lowers no sequence, changes no job and delays no producer, and may be repeated. Exits with 5 if ids are
    ahead of the clock and --past is missing.

    \b
    Example: relay advance-ids --why "restored the backup of last night"
    """
    async with open_database(await one_database(context), changes=True) as database:
        advanced = await ids.advance_ids(database, past=past, actor=actor(), why=why)
    sentence = f"new jobs get ids above {advanced.to_id}; the sequence was at {advanced.from_id}"
    click.echo(output.as_json(advanced) if as_json else sentence)
    if advanced.overtaking:
        remark(advanced.overtaking.sentence)
    if not advanced.complete:
        click.echo(_AHEAD, err=True)
    return 0 if advanced.complete else 5
