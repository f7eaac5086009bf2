"""`relay capture`: commands that manage change data capture on application tables."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from relay.captures.explanation import map_remedies, snapshot_command
from relay.captures.export import export_captures
from relay.captures.listing import defined_captures, faulty_jobs_advice, list_captures
from relay.captures.queries import list_queries
from relay.captures.query_problems import describe_scan
from relay.captures.records import capture_records, query_records
from relay.cli import output
from relay.cli.groups import SuggestingGroup
from relay.cli.lists import ListResult, print_list
from relay.cli.multidb.targets import run_on_all, select_database
from relay.cli.options import SEND_AGAIN_EPILOG, add_options, destination_option, dry_run_option, json_option, not_blank
from relay.cli.printing import print_notice, scope_commands
from relay.cli.runner import async_command, current_actor, keep_awake, load_settings, open_database, stop_on_signal
from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.model.captures import ERROR_DESTINATION, EVENTS, SHAPES, Capture, QueryCapture
from relay.operator.captures import queries, tables
from relay.operator.captures.scans import Scans, StartedScan
from relay.operator.captures.snapshot import DEFAULT_MAX_BACKLOG, Snapshot, SnapshotPreview
from relay.text.counts import pluralize
from relay.text.escaping import printable, printable_json
from relay.text.messages import Message, format_message
from relay.text.times import format_duration, format_time

_table_and_user = add_options(
    click.argument("table", callback=not_blank),
    click.option(
        "--user",
        metavar="NAME",
        callback=not_blank,
        help="Connect as this user, who must own the table. The password is read from PGPASSWORD or ~/.pgpass.",
    ),
)


@dataclass(frozen=True, slots=True)
class _Removed:
    """The result of `relay capture remove`. `removed` is false if the table was not captured."""

    table: str
    removed: bool


@dataclass(frozen=True, slots=True)
class _Aborted:
    """The result of `relay capture snapshot --abort`. `aborted` is false if there was no unfinished snapshot."""

    table: str
    destination: str | None
    aborted: bool


@click.group(cls=SuggestingGroup, invoke_without_command=True)
@json_option
@click.pass_context
def capture(context: click.Context, /, *, as_json: bool) -> None:
    """Manage change data capture: send an event whenever a table's rows change.

    Without a subcommand, list the captured tables. Subcommands that take a TABLE must connect as the table's owner, who
    needs the outbox_producer role. TABLE uses SQL syntax, such as orders or billing.invoices.

    \b
    Example: relay capture
    Example: relay capture add orders --user shop
    """
    if context.invoked_subcommand is None:
        context.invoke(list_, as_json=as_json)
    elif as_json:
        raise click.UsageError(f"put --json after `relay capture {context.invoked_subcommand}`")


@capture.command("list")
@json_option
@async_command
async def list_(context: click.Context, *, as_json: bool) -> int:
    """List captured tables and query captures with their subscribers and any problems.

    \b
    Example: relay capture list --json | jq -r '.problems[].sentence'
    """

    async def read(settings: Settings) -> ListResult[Capture | QueryCapture]:
        async with tables.connect(settings.database) as (database, user):
            if user.may_read:
                listed = await list_captures(database)
                captures, documents, advice = listed.captures, listed.queries, listed.faulty_jobs_advice
            else:
                captures, advice = await defined_captures(database), None
                documents = await list_queries(database, may_read=False)
        notices = [problem.sentence for each in captures for problem in each.problems]
        notices += [notice for each in documents for notice in _query_notices(each)]
        rows: list[Capture | QueryCapture] = [map_remedies(entry, scope_commands) for entry in captures]
        rows += [map_remedies(entry, scope_commands) for entry in documents]
        return ListResult(rows, notices=[*([] if as_json else notices), *([advice] if advice else [])])

    return await print_list(context, load_settings(context), read, _captures_text, as_json=as_json)


@capture.command()
@async_command
async def export(context: click.Context) -> None:
    """Print the existing captures as the `captures` section of relay.yaml.

    If you add the output to the configuration, `relay sync` adopts the captures without locking their tables.

    \b
    Example: relay capture export
    """
    async with tables.connect((await select_database(context)).database) as (database, _):
        click.echo(export_captures([*await capture_records(database), *await query_records(database)]))


def _query_notices(query: QueryCapture) -> list[str]:
    progress = [describe_scan(scan) for scan in query.scans if scan.finished_at is None]
    progress += [f"the oldest unhandled change is {format_duration(query.lag_s)} old"] if query.lag_s >= 1 else []
    return [*(problem.sentence for problem in query.problems), *(f"{query.topic}: {text}" for text in progress)]


def _definition_cells(entry: Capture | QueryCapture) -> tuple[str, ...]:
    if isinstance(entry, QueryCapture):
        return "(query)", f"{entry.topic}.*", "row", "all", "any"
    columns, changed = ", ".join(entry.columns or ["all"]), ", ".join(entry.changed or entry.columns or ["any"])
    return entry.table, f"{entry.topic}.*", entry.shape, columns, changed


def _captures_text(captures: Sequence[Capture | QueryCapture]) -> str:
    header = ("TABLE", "TOPICS", "SHAPE", "COLUMNS", "CHANGED", "TENANT", "SUBSCRIBED BY", "STATE")
    rows = [
        (
            *_definition_cells(entry),
            entry.tenant or "-",
            "?" if entry.subscribers is None else ", ".join(entry.subscribers) or "none",
            ", ".join(dict.fromkeys(problem.kind.replace("_", " ") for problem in entry.problems)) or "ok",
        )
        for entry in captures
    ]
    return (
        "\n".join(output.table([header, *(tuple(map(printable, row)) for row in rows)]))
        if rows
        else "no captured tables"
    )


@capture.command()
@_table_and_user
@click.option("--topic", help="Topic prefix for the .created, .updated and .deleted events.  [default: the table name]")
@click.option(
    "--column", "columns", metavar="NAME", multiple=True, help="Include only this column in the payload. Repeatable."
)
@click.option(
    "--changed",
    metavar="NAME",
    multiple=True,
    help="Send an update event only if one of these columns changed. Repeatable.",
)
@click.option("--tenant", metavar="NAME", help="Column that contains the tenant. Requires --column.")
@click.option("--shape", type=click.Choice(SHAPES), default=SHAPES[0], show_default=True, help="Payload format.")
@click.option(
    "--as-text", metavar="NAME", multiple=True, help="Send this column's numbers as JSON strings. Repeatable."
)
@json_option
@async_command
async def add(context: click.Context, /, *, table: str, user: str | None, as_json: bool, **definition: Any) -> int:
    """Capture TABLE: send an event for every inserted, updated or deleted row.

    This command calls outbox.capture. If the table is already captured, the new definition replaces the old one, so
    repeat any options that you want to keep.

    Writes to the table can be blocked for up to 2 s while the command waits for a lock. With multiple databases, the
    command applies to all of them unless you pass --database.

    \b
    Example: relay capture add billing.invoices --topic invoice --column id --column status --user shop
    """

    async def work(settings: Settings) -> None:
        async with tables.owned_table(settings.database.as_user(user), table, _warn) as owned:
            added = await tables.add(owned, **definition)
        for problem in added.problems:
            _warn(problem.sentence)
        topics = ", ".join(f"{added.topic}.{event}" for event in EVENTS)
        output.print_result(added, f"{printable(added.table)} sends {topics}", json=as_json)

    return await run_on_all(context, load_settings(context), work)


def _warn(message: str) -> None:
    print_notice(Message("warning: ", format_message(message)))


@capture.command()
@_table_and_user
@json_option
@async_command
async def remove(context: click.Context, *, table: str, user: str | None, as_json: bool) -> int:
    """Stop capturing TABLE, or remove the query capture of that name. Existing jobs are still delivered.

    If the table no longer exists, pass its schema-qualified name to clear the warning about it.

    Reads and writes on the table can be blocked for up to 2 s while the command waits for a lock. With multiple
    databases, the command applies to all of them unless you pass --database.

    \b
    Example: relay capture remove orders --user shop
    """

    async def work(settings: Settings) -> None:
        result = await _remove(queries.as_owner(settings.database, user), table)
        text = f"{printable(result.table)} {'is no longer captured' if result.removed else 'was not captured'}"
        output.print_result(result, text, json=as_json)

    return await run_on_all(context, load_settings(context), work)


async def _remove(section: DatabaseSection, name: str) -> _Removed:
    if query := await queries.find_query(section, name):
        await queries.remove(section, query)
        return _Removed(name, removed=True)
    try:
        async with tables.owned_table(section, name) as owned:
            return _Removed(owned.name, await tables.remove(owned))
    except tables.TableNotFoundError:
        if not await tables.forget(section, name):
            raise
        return _Removed(name, removed=True)


@capture.command()
@_table_and_user
@async_command
async def example(context: click.Context, *, table: str, user: str | None) -> None:
    """Print a sample payload for an INSERT into TABLE, without sending it.

    The sample uses an existing row. If the table is empty, every column is null. For the name of a query capture,
    the command prints one of its documents.

    \b
    Example: relay capture example orders --user shop | jq
    """
    section = queries.as_owner((await select_database(context)).database, user)
    if query := await queries.find_query(section, table):
        click.echo(printable_json(await queries.example_payload(section, query)))
        return
    async with tables.owned_table(section, table) as owned:
        click.echo(printable_json(await tables.example_payload(owned)))


@capture.command(epilog=SEND_AGAIN_EPILOG)
@_table_and_user
@destination_option
@click.option("--all", "to_all", is_flag=True, help="Send to every subscriber, including customer endpoints.")
@click.option(
    "--backlog",
    metavar="JOBS",
    type=click.IntRange(1, 1_000_000),
    default=DEFAULT_MAX_BACKLOG,
    show_default=True,
    help="Throttle the snapshot to keep each receiver's backlog within this number of jobs.",
)
@click.option(
    "--abort", is_flag=True, help="Abort an unfinished snapshot. Jobs that it already queued are still delivered."
)
@dry_run_option
@json_option
@async_command
async def snapshot(
    context: click.Context,
    *,
    table: str,
    user: str | None,
    destination: str | None,
    to_all: bool,
    backlog: int,
    abort: bool,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Send every existing row of a captured TABLE as a TOPIC.created event.

    Use a snapshot for the initial load of a receiver. Your application can keep writing to the table: a row's snapshot
    event is never delivered after a newer change to that row.

    Pass --destination or --all, unless the only subscriber is one destination. Use --dry-run to list the recipients and
    the estimated number of rows.

    If the snapshot is interrupted, run the same command to resume it. If the previous snapshot finished, the command
    starts a new one.

    For the name of a query capture, the command returns immediately, and replicas send every document in the
    background. `relay capture` shows their progress. This needs the relay's own login, so --user is not used.

    \b
    Example: relay capture snapshot orders --dry-run --user shop
    Example: relay capture snapshot orders --destination search --user shop
    """
    if to_all and destination:
        raise click.UsageError("pass either --destination or --all")
    if abort and dry_run:
        raise click.UsageError("--dry-run cannot be used with --abort; `relay capture` shows unfinished snapshots")
    settings = await select_database(context)
    if await queries.find_query(settings.database.as_user(user), table):
        async with open_database(settings, wake=not (abort or dry_run)) as database:
            scans = await Scans.find(database, table, current_actor())
            if abort:
                _print_aborted(_Aborted(table, destination, await scans.abort(destination)), as_json=as_json)
            elif dry_run:
                _print_preview(await scans.preview(destination), as_json=as_json)
            else:
                _print_started(await scans.snapshot(destination, backlog, to_all=to_all), as_json=as_json)
        return
    async with (
        tables.owned_table(settings.database.as_user(user), table) as owned,
        keep_awake(settings, enabled=not (abort or dry_run)),
    ):
        sender, name = Snapshot(owned, destination, print_notice), printable(owned.name)
        if abort:
            _print_aborted(_Aborted(owned.name, destination, await sender.abort()), as_json=as_json)
            return
        with stop_on_signal(sender.stop):
            if dry_run:
                _print_preview(await sender.preview(), as_json=as_json)
                return
            result = await sender.run(backlog, to_all=to_all)
    text = f"{name}: snapshot finished, {pluralize(result.sent, 'row')} queued for {destination or 'its subscribers'}"
    if result.held:
        text += f", {pluralize(result.held, 'row')} held at {ERROR_DESTINATION}"
        _warn(faulty_jobs_advice(result.held, cap=None))
    output.print_result(result, text, json=as_json)


def _print_aborted(result: _Aborted, *, as_json: bool) -> None:
    text = "snapshot aborted" if result.aborted else "no unfinished snapshot to abort"
    output.print_result(result, f"{printable(result.table)}: {text}", json=as_json)


def _print_preview(preview: SnapshotPreview, *, as_json: bool) -> None:
    output.print_result(preview, f"{printable(preview.table)}: would send {preview.summary}", json=as_json)


def _print_started(scan: StartedScan, *, as_json: bool) -> None:
    what = "comparison" if scan.kind == "compare" else "snapshot"
    text = f"{what} {'requested' if scan.is_new else 'already running'}; `relay capture` shows its progress"
    output.print_result(scan, f"{scan.capture}: {scope_commands(text)}", json=as_json)


@capture.command()
@click.argument("name", callback=not_blank)
@click.option(
    "--all", "to_all", is_flag=True, help="Start a held comparison, which may send customers an event per document."
)
@json_option
@async_command
async def compare(context: click.Context, *, name: str, to_all: bool, as_json: bool) -> int:
    """Compare the query capture NAME with what it has sent, and send the documents that are new, changed or gone.

    Use a comparison after writes that bypassed the triggers. Replicas run it in the background, and `relay capture`
    shows its progress. With multiple databases, the command applies to all of them unless you pass --database.

    \b
    Example: relay capture compare issues
    """

    async def work(settings: Settings) -> None:
        async with open_database(settings, wake=True) as database:
            scans = await Scans.find(database, name, current_actor())
            _print_started(await scans.compare(to_all=to_all), as_json=as_json)

    return await run_on_all(context, load_settings(context), work)


@capture.command()
@_table_and_user
@json_option
@async_command
async def dismiss(context: click.Context, *, table: str, user: str | None, as_json: bool) -> None:
    """Dismiss the warning that a captured TABLE was truncated or has missed changes.

    This command sends no events. If a receiver keeps a copy of the table, empty the copy and send a snapshot with
    --destination first. The next TRUNCATE or loss of triggers is reported again.

    \b
    Example: relay capture dismiss orders --user shop
    """
    settings = await select_database(context)
    async with tables.owned_table(settings.database.as_user(user), table) as owned, keep_awake(settings, enabled=True):
        result = await tables.dismiss(owned)
    times = {"the TRUNCATE at": result.truncated_at, "the changes missed before": result.missed_at}
    dismissed = [f"{what} {format_time(time)}" for what, time in times.items() if time]
    if dismissed and not result.snapshot_sent:
        _warn(
            "no complete snapshot was sent since then; if a receiver keeps a copy of the table, empty the copy and run "
            f"`{snapshot_command(result.table, 'NAME')}`"
        )
    text = f"dismissed {' and '.join(dismissed)}" if dismissed else "nothing to dismiss"
    output.print_result(result, f"{printable(result.table)}: {text}", json=as_json)
