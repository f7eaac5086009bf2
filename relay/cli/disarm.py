"""`relay disarm-copy`: empties the outbox in a copy of a production database."""

import click

from relay.cli import output
from relay.cli.multidb.targets import select_database
from relay.cli.options import dry_run_option, json_option, why_option
from relay.cli.printing import print_notice, scope_commands
from relay.cli.runner import async_command, current_actor, open_database
from relay.operator.restore import disarm_copy as disarming
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.messages import Message

_ANONYMIZE_FIRST = (
    "anonymize first, then disarm: updating or deleting captured rows creates jobs that contain the original values; "
    "if you anonymize later, run this command again before you sync or start a replica"
)


@click.command("disarm-copy")
@click.argument("name", metavar="DATABASE")
@click.option(
    "--despite-sessions",
    is_flag=True,
    help="Proceed even if other sessions, such as a connection pooler's, are open. Replicas must still be stopped.",
)
@dry_run_option
@why_option
@json_option
@async_command
async def disarm_copy(
    context: click.Context, *, name: str, despite_sessions: bool, dry_run: bool, why: str | None, as_json: bool
) -> None:
    """Empty the outbox in a copy of a production database, so that it cannot send to production receivers.

    This permanently deletes all jobs, timers, endpoints and their secrets, portal links and sessions, replays,
    backfills, registered destinations, and the waiting changes and digests of query captures. The audit log is kept.
    Run the command as the owner of the tables before anything else uses the copy, then run `relay sync`.

    Anonymize the copy first. Captures are kept, so anonymizing a captured table afterward creates jobs that contain the
    original values. The command lists the captured tables.

    As a safety check, DATABASE must match the PostgreSQL name of the database that the command connects to. The command
    exits with code 5 and makes no changes if the name does not match, or if replicas or other sessions are connected.

    \b
    Example: relay --config staging.yaml disarm-copy shop_staging --dry-run
    """
    async with open_database(await select_database(context)) as database:
        disarmed = await disarming.disarm_copy(
            database,
            name,
            dry_run=dry_run,
            despite_sessions=despite_sessions,
            actor=current_actor(),
            why=why,
            on_message=print_notice,
        )
    click.echo(output.as_json(disarmed) if as_json else _result_text(disarmed))
    if disarmed.captures:
        print_notice(Message("captures are kept on these tables: ", ", ".join(disarmed.captures)))
        print_notice(_ANONYMIZE_FIRST)


def _result_text(disarmed: disarming.DisarmResult) -> str:
    cap = disarming.COUNT_CAP
    timers = f"{pluralize(disarmed.timers, 'timer', cap=cap)}, " if disarmed.timers else ""
    counts = (
        f"{pluralize(disarmed.jobs, 'job', cap=cap)}, {timers}{pluralize(disarmed.endpoints, 'endpoint', cap=cap)}, "
        f"{pluralize(disarmed.portal_sessions, 'portal link or session', 'portal links or sessions', cap=cap)} and "
        f"{pluralize(disarmed.destinations, 'destination', cap=cap)} from {printable(disarmed.database)}"
    )
    if disarmed.dry_run:
        return f"would delete {counts}"
    return scope_commands(f"deleted {counts}; run `relay sync` with this environment's configuration")
