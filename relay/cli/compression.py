"""`relay compression`: shows, enables or disables the compression of large payloads."""

import click

from relay.cli import output
from relay.cli.multidb.targets import run_on_all
from relay.cli.options import json_option
from relay.cli.printing import print_notice
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.operator.compression import change_compression, read_compression, tuning_advice


@click.command()
@click.argument("action", type=click.Choice(["enable", "disable"]), required=False)
@json_option
@async_command
async def compression(context: click.Context, *, action: str | None, as_json: bool) -> int:
    """Show, enable or disable the compression of large payloads in the database.

    Compression reduces the disk space and WAL of payloads over about 2 kB, and does not change what receivers get. It
    uses the default_toast_compression of the producer's session. It applies to new jobs, and no rows are rewritten.

    To change the setting, connect as the owner of the outbox schema. Inserts can be blocked for up to 0.4 s at a time
    while the command waits for its lock. With multiple databases, the command applies to all of them unless
    you pass --database.

    \b
    Example: relay compression
    Example: relay compression enable
    """

    async def work(settings: Settings) -> None:
        async with open_database(settings) as database:
            if action is None:
                state = await read_compression(database)
            else:
                state = await change_compression(database, settings.database, enabled=action == "enable")
            advice = await tuning_advice(database)
        output.print_result(state, state.summary, json=as_json)
        if advice:
            print_notice(advice)

    return await run_on_all(context, load_settings(context), work)
