"""Explains why a declared capture is not applied, and builds the SQL that a table's owner can run instead."""

from collections.abc import Sequence

from relay.captures.options import list_options
from relay.model.captures import CaptureRecord, Declared, DeclaredCapture, DeclaredQuery, QueryRecord, Record
from relay.text.commands import shell_quote
from relay.text.escaping import printable_sql, quote_literal
from relay.text.messages import Advice, Message, format_message
from relay.text.table_names import TableName


def missing_table(table: TableName, similar: str | None) -> Advice:
    """`similar` is the SQL name of a table that the user may have meant."""
    remedy = "run `relay sync` after the table is created"
    if similar:
        remedy += "; if you mean {similar}, write that name, including any double quotes"
    return Advice(f"there is no table {table}", format_message(remedy, similar=similar))


def not_a_table(table: TableName) -> Advice:
    """A capture names a view or a similar object."""
    remedy = "name the tables that a view reads; a query capture can list other objects in `ignored`"
    return Advice(f"{table} is not an ordinary or partitioned table, so it cannot have the triggers", remedy)


def needs_sync(declared: Declared, *, is_removed: bool) -> Advice:
    """A replica found a capture that only `relay sync` may touch."""
    if is_removed:
        remedy = "remove it from the configuration, or run `relay sync` to create it again"
        return Advice(f"{_describe(declared)} was removed on purpose", remedy)
    remedy = "run `relay sync` with the newest configuration, because a replica never changes a capture"
    return Advice(f"{_describe(declared)} differs from the configuration", remedy)


def table_taken(topic: str, existing: CaptureRecord) -> Advice:
    """The declared table is captured with another topic."""
    return Advice(
        f"{existing.table} already has the capture {existing.topic}",
        f"declare that name, or run `relay sync --drop-capture {shell_quote(existing.topic)}` to rename it to {topic}",
    )


def topic_taken(wanted: TableName | str, existing: Record) -> Advice:
    """Another table or a query is captured with the declared topic."""
    remedy = format_message(
        "choose another name, or run `relay capture remove {word}` and `relay sync` to capture {wanted} instead",
        word=shell_quote(existing.topic if isinstance(existing, QueryRecord) else existing.table),
        wanted=wanted,
    )
    holder = "a query" if isinstance(existing, QueryRecord) else existing.table
    return Advice(f"{holder} already has the capture {existing.topic}", remedy)


def columns_returning(declared: Declared, columns: Sequence[str]) -> Advice:
    """The declared capture would send columns that an earlier change removed."""
    options = " ".join(f"--restore-column {shell_quote(f'{declared.topic}:{name}')}" for name in columns)
    return Advice(
        f"an earlier change removed {', '.join(columns)} from {_describe(declared)}, so this configuration "
        "may be outdated",
        format_message("update the configuration, or confirm it with `relay sync {options}`", options=options),
    )


def option_omitted(declared: Declared, option: str) -> Advice:
    """The declared capture lacks an option that protects the existing one."""
    effect = "stop its events to customer endpoints" if option == "tenant" else "send every column"
    keep = format_message("keep {option} as `relay capture export` shows it; to remove it on purpose, ", option=option)
    remedy = Message(keep, _force(declared, stops=declared.table))
    return Advice(f"dropping {option} from {_describe(declared)} would {effect}", remedy)


def tenant_changed(declared: Declared, current: str | None) -> Advice:
    """The declared capture would choose its customers by another column."""
    remedy = Message("update the configuration; to confirm the change, ", _force(declared, stops=None))
    change = f"tenant from {current} to {declared.tenant}"
    return Advice(f"changing {change} would send the rows of {declared.table} to other customers", remedy)


def _force(declared: Declared, stops: TableName | None) -> Message:
    """Says how to make a change that no option of `relay sync` allows."""
    if isinstance(declared, DeclaredQuery):
        return format_message("run `relay capture remove {name}` and `relay sync`", name=shell_quote(declared.topic))
    return format_message("run `{sql}` as the table's owner", sql=owner_sql(stops, declared))


def _describe(declared: Declared) -> str:
    return (
        f"the query capture {declared.topic}"
        if isinstance(declared, DeclaredQuery)
        else f"the capture of {declared.table}"
    )


def unknown_columns(table: TableName, columns: Sequence[str]) -> Advice:
    """The declared capture names columns that its table lacks."""
    remedy = "write each column's current name, with its upper case, or run `relay sync` after the column is added"
    return Advice(f"{table} has no column {', '.join(columns)}", remedy)


def no_key(declared: DeclaredCapture) -> Advice:
    """The declared table has no usable primary key."""
    return Advice(
        f"{declared.table} has no primary key, or a deferrable one", "add a primary key that is not deferrable"
    )


def owner_sql(stops: TableName | None, declared: DeclaredCapture | None) -> str:
    """Returns one line of SQL that stops a table's capture, defines a capture, or both. It is only ever displayed."""
    calls = [f"SELECT outbox.stop_capture({_literal(str(stops))});"] if stops else []
    if declared is not None:
        options = list_options(declared)
        arguments = "".join(f", {name} => {_literal(value)}" for name, value in options.items() if value is not None)
        calls.append(f"SELECT outbox.capture({_literal(str(declared.table))}{arguments});")
    return " ".join(["BEGIN; SET LOCAL lock_timeout = '2s';", *calls, "COMMIT;"])


def _literal(value: str | Sequence[str]) -> str:
    if isinstance(value, str):
        return printable_sql(quote_literal(value))
    return f"ARRAY[{', '.join(map(_literal, value))}]"
