"""Explains why a declared capture is not applied, and builds the SQL that a table's owner can run instead."""

from collections.abc import Sequence

from relay.model.captures import CaptureRecord, DeclaredCapture
from relay.text.commands import shell_quote
from relay.text.escaping import printable_sql
from relay.text.messages import Advice, format_message
from relay.text.table_names import TableName

type _Option = str | Sequence[str] | None


def difference(name: str, old: _Option, new: _Option) -> str:
    """Describes the change of one option."""
    if isinstance(old, list) and isinstance(new, tuple):
        added, removed = ([each for each in one if each not in other] for one, other in ((new, old), (old, new)))
        return f"{name} " + " ".join([*(f"+{each}" for each in added), *(f"-{each}" for each in removed)])
    return f"{name} from {format_option(name, old)} to {format_option(name, new)}"


def format_option(name: str, value: _Option) -> str:
    """Formats an option's value for a message."""
    if value is None:
        return "all" if name == "columns" else "none"
    return value if isinstance(value, str) else f"[{', '.join(value)}]"


def missing_table(declared: DeclaredCapture, similar: str | None) -> Advice:
    """`similar` is the SQL name of a table that the user may have meant."""
    remedy = "run `relay sync` after the table is created"
    if similar:
        remedy += "; if you mean {similar}, write that name, including any double quotes"
    return Advice(f"there is no table {declared.table}", format_message(remedy, similar=similar))


def needs_sync(declared: DeclaredCapture, *, is_removed: bool) -> Advice:
    """A replica found a capture that only `relay sync` may touch."""
    if is_removed:
        remedy = "remove it from the configuration, or run `relay sync` to create it again"
        return Advice(f"the capture of {declared.table} was removed on purpose", remedy)
    remedy = "run `relay sync` with the newest configuration, because a replica never changes a capture"
    return Advice(f"the capture of {declared.table} differs from the configuration", remedy)


def table_taken(topic: str, existing: CaptureRecord) -> Advice:
    """The declared table is captured with another topic."""
    return Advice(
        f"{existing.table} already has the capture {existing.topic}",
        f"declare that name, or run `relay sync --drop-capture {shell_quote(existing.topic)}` to rename it to {topic}",
    )


def topic_taken(table: TableName, existing: CaptureRecord) -> Advice:
    """Another table is captured with the declared topic."""
    remedy = format_message(
        "choose another name, or run `relay capture remove {word}` and `relay sync` to capture {table} instead",
        word=shell_quote(existing.table),
        table=table,
    )
    return Advice(f"{existing.table} already has the capture {existing.topic}", remedy)


def columns_returning(declared: DeclaredCapture, columns: Sequence[str]) -> Advice:
    """The declared capture would send columns that an earlier change removed."""
    options = " ".join(f"--restore-column {shell_quote(f'{declared.topic}:{name}')}" for name in columns)
    return Advice(
        f"an earlier change removed {', '.join(columns)} from the capture of {declared.table}, so this configuration "
        "may be outdated",
        format_message("update the configuration, or confirm it with `relay sync {options}`", options=options),
    )


def option_omitted(declared: DeclaredCapture, option: str) -> Advice:
    """The declared capture lacks an option that protects the existing one."""
    effect = "stop its events to customer endpoints" if option == "tenant" else "send every column"
    remedy = format_message(
        "keep {option} as `relay capture export` shows it; to remove it on purpose, run `{sql}` as the table's owner",
        option=option,
        sql=owner_sql(declared.table, declared),
    )
    return Advice(f"dropping {option} from the capture of {declared.table} would {effect}", remedy)


def tenant_changed(declared: DeclaredCapture, current: str | None) -> Advice:
    """The declared capture would choose its customers by another column."""
    remedy = format_message(
        "update the configuration, or confirm it by running `{sql}` as the table's owner", sql=owner_sql(None, declared)
    )
    change = difference("tenant", current, declared.tenant)
    return Advice(f"changing {change} would send the rows of {declared.table} to other customers", remedy)


def unknown_columns(declared: DeclaredCapture, columns: Sequence[str]) -> Advice:
    """The declared capture names columns that its table lacks."""
    remedy = "write each name as it is stored, with its upper case, or run `relay sync` after the column is added"
    return Advice(f"{declared.table} has no column {', '.join(columns)}", remedy)


def no_key(declared: DeclaredCapture) -> Advice:
    """The declared table has no usable primary key."""
    return Advice(
        f"{declared.table} has no primary key, or a deferrable one", "add a primary key that is not deferrable"
    )


def owner_sql(stops: TableName | None, declared: DeclaredCapture | None) -> str:
    """Returns one line of SQL that stops a table's capture, defines a capture, or both. It is only ever displayed."""
    calls = [f"SELECT outbox.stop_capture({_literal(str(stops))});"] if stops else []
    if declared is not None:
        options = {
            name: getattr(declared, name) for name in ("topic", "columns", "changed", "tenant", "shape", "as_text")
        }
        arguments = "".join(f", {name} => {_literal(value)}" for name, value in options.items() if value is not None)
        calls.append(f"SELECT outbox.capture({_literal(str(declared.table))}{arguments});")
    return " ".join(["BEGIN; SET LOCAL lock_timeout = '2s';", *calls, "COMMIT;"])


def _literal(value: str | Sequence[str]) -> str:
    if not isinstance(value, str):
        return f"ARRAY[{', '.join(map(_literal, value))}]"
    quoted = "'" + value.replace("'", "''").replace("\\", "\\\\") + "'"
    return printable_sql(f"E{quoted}" if "\\" in value else quoted)
