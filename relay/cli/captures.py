"""`relay capture`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from relay.captures.explanation import reworded
from relay.captures.listing import defined_captures, list_captures
from relay.cli import output
from relay.cli.databases.choice import one_database, work_on_all
from relay.cli.groups import Verbs
from relay.cli.lists import Found, print_list
from relay.cli.options import all_of, destination_option, json_option, not_blank
from relay.cli.runner import async_command, load_settings, stop_on_signal, waking
from relay.cli.voice import addressed, remark
from relay.config import Settings
from relay.model.captures import EVENTS, SHAPES, Capture
from relay.operator.captures import tables
from relay.operator.captures.snapshot import BACKLOG, Snapshot
from relay.text.counts import counted
from relay.text.escaping import escaped, printable_json
from relay.text.sentences import Sentence, worded

_OF_OWNER = all_of(
    click.argument("table", callback=not_blank),
    click.option(
        "--user",
        metavar="NAME",
        callback=not_blank,
        help="Connect as this user, the table's owner. Its password is in PGPASSWORD or ~/.pgpass.",
    ),
)


@dataclass(frozen=True, slots=True)
class _Removed:
    """`removed` is false if the table was not captured."""

    table: str
    removed: bool


@dataclass(frozen=True, slots=True)
class _Aborted:
    """`aborted` is false if no snapshot was unfinished."""

    table: str
    destination: str | None
    aborted: bool


@click.group(cls=Verbs, invoke_without_command=True)
@json_option
@click.pass_context
def capture(context: click.Context, /, *, as_json: bool) -> None:
    """List, add and remove the tables that send an event for each change, and send their rows.

    Without a command it lists them. The other commands connect as the table's owner, who needs the role
    outbox_producer. Write TABLE as in SQL.

    \b
    Example: relay capture
    Example: relay capture add orders --user shop
    """
    if context.invoked_subcommand is None:
        context.invoke(list_, as_json=as_json)
    elif as_json:
        raise click.UsageError(f"write --json after `relay capture {context.invoked_subcommand}`")


@capture.command("list")
@json_option
@async_command
async def list_(context: click.Context, *, as_json: bool) -> int:
    """List the captured tables, their subscribers, and what is wrong with them.

    \b
    Example: relay capture list --json | jq -r '.problems[].sentence'
    """

    async def read(settings: Settings) -> Found[Capture]:
        async with tables.connected(settings.database) as (database, user):
            if user.may_read:
                listed = await list_captures(database)
                captures, faulty = listed.captures, listed.about_faulty_jobs
            else:
                captures, faulty = await defined_captures(database), None
        problems = [] if as_json else [each.sentence for found in captures for each in found.problems]
        rows = [reworded(each, addressed) for each in captures]
        return Found(rows, remarks=[*problems, *([faulty] if faulty else [])])

    return await print_list(context, load_settings(context), read, _list_text, as_json=as_json)


def _list_text(captures: Sequence[Capture]) -> str:
    head = ("TABLE", "TOPICS", "SHAPE", "COLUMNS", "TENANT", "SUBSCRIBED BY", "STATE")
    rows = [
        (
            each.table,
            f"{each.topic}.*",
            each.shape,
            ", ".join(each.columns or ["all"]),
            each.tenant or "-",
            "?" if each.subscribers is None else ", ".join(each.subscribers) or "none",
            ", ".join(dict.fromkeys(problem.kind.replace("_", " ") for problem in each.problems)) or "ok",
        )
        for each in captures
    ]
    return "\n".join(output.table([head, *(tuple(map(escaped, row)) for row in rows)])) if rows else "no captured table"


@capture.command()
@_OF_OWNER
@click.option("--topic", help="What precedes .created, .updated and .deleted.  [default: the table's name]")
@click.option("--column", "columns", metavar="NAME", multiple=True, help="Send only this column; repeat it for more.")
@click.option("--changed", metavar="NAME", multiple=True, help="Send an update only if such a column has changed.")
@click.option("--tenant", metavar="NAME", help="The column with the job's tenant; requires --column.")
@click.option("--shape", type=click.Choice(SHAPES), default=SHAPES[0], show_default=True, help="The payload's form.")
@click.option("--as-text", metavar="NAME", multiple=True, help="Send the numbers of this column as strings.")
@json_option
@async_command
async def add(context: click.Context, /, *, table: str, user: str | None, as_json: bool, **definition: Any) -> int:
    """Make TABLE send an event for each row that is inserted, updated or deleted.

    It calls outbox.capture, and replaces an earlier definition with all its options. Writers of the table wait while
    the command waits for its lock, for up to 2 s. Of several databases it changes each.

    \b
    Example: relay capture add billing.invoices --topic invoice --column id --column status --user shop
    """

    async def work(settings: Settings) -> None:
        async with tables.owned_table(settings.database.as_user(user), table, _warn) as found:
            added = await tables.add(found, **definition)
        for each in added.problems:
            _warn(each.sentence)
        topics = ", ".join(f"{added.topic}.{each}" for each in EVENTS)
        output.print_result(added, f"{escaped(added.table)} sends {topics}", json=as_json)

    return await work_on_all(context, load_settings(context), work)


def _warn(sentence: str) -> None:
    remark(Sentence("warning: ", worded(sentence)))


@capture.command()
@_OF_OWNER
@json_option
@async_command
async def remove(context: click.Context, *, table: str, user: str | None, as_json: bool) -> int:
    """Stop the events of TABLE. The jobs that it has inserted are still delivered.

    Readers and writers of the table wait while the command waits for its lock, for up to 2 s. Of several databases it
    changes each.

    \b
    Example: relay capture remove orders --user shop
    """

    async def work(settings: Settings) -> None:
        async with tables.owned_table(settings.database.as_user(user), table) as found:
            result = _Removed(found.name, await tables.remove(found))
        text = f"{escaped(result.table)} {'is not captured any more' if result.removed else 'was not captured'}"
        output.print_result(result, text, json=as_json)

    return await work_on_all(context, load_settings(context), work)


@capture.command()
@_OF_OWNER
@async_command
async def example(context: click.Context, *, table: str, user: str | None) -> None:
    """Print the payload that an INSERT of one of the rows of TABLE would have. Sends nothing.

    For an empty table every column is null.

    \b
    Example: relay capture example orders --user shop | jq
    """
    async with tables.owned_table((await one_database(context)).database.as_user(user), table) as found:
        click.echo(printable_json(await tables.example(found)))


@capture.command()
@_OF_OWNER
@destination_option
@click.option(
    "--backlog",
    metavar="JOBS",
    type=click.IntRange(1, 1_000_000),
    default=BACKLOG,
    show_default=True,
    help="Wait while a receiver has this many jobs to deliver.",
)
@click.option("--abort", is_flag=True, help="Give an unfinished snapshot up. Its jobs are still delivered.")
@json_option
@async_command
async def snapshot(
    context: click.Context,
    *,
    table: str,
    user: str | None,
    destination: str | None,
    backlog: int,
    abort: bool,
    as_json: bool,
) -> None:
    """Send each existing row of the captured TABLE once, as an event TOPIC.created.

    The application may go on writing: no row's event follows that of a newer change. After an interruption of any
    kind, the same command continues. After a finished snapshot, it begins a new one.

    \b
    Example: relay capture snapshot orders --user shop
    Example: relay capture snapshot orders --destination search --user shop
    """
    settings = await one_database(context)
    async with tables.owned_table(settings.database.as_user(user), table) as found, waking(settings, changes=not abort):
        sending, name = Snapshot(found, destination, remark), escaped(found.name)
        if abort:
            aborted = _Aborted(found.name, destination, await sending.abort())
            text = "its snapshot is given up" if aborted.aborted else "no such snapshot is unfinished"
            output.print_result(aborted, f"{name}: {text}", json=as_json)
            return
        with stop_on_signal(sending.stop):
            done = await sending.run(backlog)
    text = f"{name}: the snapshot is finished, with {counted(done.sent, 'row')} for {destination or 'its subscribers'}"
    output.print_result(done, text, json=as_json)
