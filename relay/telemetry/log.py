"""Writes events to standard error, one line each: JSON for machines, or text for a terminal."""

import contextvars
import datetime as dt
import io
import json
import logging
import re
import sys
import traceback
from collections.abc import Iterator
from typing import Literal

from relay.telemetry.log_stream import LogStream
from relay.text.escaping import printable, printable_json

LogFormat = Literal["auto", "json", "text"]

#: The name of the database that the current task works on, in multi-database mode. It is added to every log event that
#: has no explicit `database` field.
CURRENT_DATABASE = contextvars.ContextVar("database", default="")

_LOG = logging.getLogger("relay")
_USERINFO = re.compile(r"//[^/@\s]*@")
_QUERY = re.compile(r"\?[^\s'\")>]+")


def event(level: int, name: str, *, exc_info: BaseException | None = None, **fields: object) -> None:
    """Logs the event `name` with its fields, omitting fields that are None.

    `exc_info` adds a traceback. Use it for bugs, not for errors caused by a receiver or an operator.
    """
    if _LOG.isEnabledFor(level):
        trace = (type(exc_info), exc_info, exc_info.__traceback__) if exc_info is not None else None
        fields = {"database": None, **fields} | {"database": fields.get("database", CURRENT_DATABASE.get()) or None}
        present = {key: value for key, value in fields.items() if value is not None}
        _LOG.log(level, name, extra={"fields": present}, exc_info=trace)


#: Shared by all calls to `configure_logging`, so that buffered lines stay in order across a configuration reload.
LOG_STREAM = LogStream(lambda lines: event(logging.ERROR, "log_lines_dropped", lines=lines))


def configure_logging(level: str, log_format: LogFormat) -> None:
    """Logs events of `level` and above to standard error. The format `auto` is text on a terminal, otherwise JSON.

    Python's warnings, and what libraries log with level warning or above, are written as the event `library`.
    """
    handler = logging.StreamHandler(sys.stderr if isinstance(sys.stderr, io.StringIO) else LOG_STREAM)
    as_text = log_format == "text" or (log_format == "auto" and sys.stderr.isatty())
    handler.setFormatter(_TextFormatter() if as_text else _JsonFormatter())
    logging.basicConfig(level=logging.WARNING, handlers=[handler], force=True)
    logging.captureWarnings(capture=True)
    _LOG.setLevel(level.upper())


def redact_credentials(text: str) -> str:
    """Removes the user name, password and query string from all URLs in `text`."""
    return _QUERY.sub("?…", _USERINFO.sub("//…@", text))


def _timestamp(record: logging.LogRecord) -> str:
    return dt.datetime.fromtimestamp(record.created, dt.UTC).isoformat(timespec="milliseconds")


def _name_and_fields(record: logging.LogRecord) -> tuple[str, dict[str, object]]:
    """Returns the name and the fields of a record's event."""
    if record.name == _LOG.name:
        return record.getMessage(), getattr(record, "fields", {})
    database = {"database": CURRENT_DATABASE.get()} if CURRENT_DATABASE.get() else {}
    return "library", {**database, "logger": record.name, "text": redact_credentials(record.getMessage())}


def _format_traceback(error: BaseException) -> str:
    """Formats the traceback of `error` and its causes, keeping only the first line of each message.

    In PostgreSQL errors, the remaining lines can contain the failing row, including a job's payload.
    """
    return "".join(_traceback_lines(error)).rstrip()


def _traceback_lines(error: BaseException) -> Iterator[str]:
    cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    if cause is not None:
        yield from _traceback_lines(cause)
        yield "which led to:\n"
    yield from traceback.format_tb(error.__traceback__)
    message = printable(redact_credentials((str(error).splitlines() or [""])[0]))
    yield f"{type(error).__module__}.{type(error).__qualname__}: {message}\n"


class _JsonFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        name, fields = _name_and_fields(record)
        line: dict[str, object] = {"at": _timestamp(record), "level": record.levelname.lower(), "event": name, **fields}
        if record.exc_info and record.exc_info[1]:
            line["traceback"] = _format_traceback(record.exc_info[1])
        return printable_json(json.dumps(line, default=str, ensure_ascii=False))


class _TextFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        name, fields = _name_and_fields(record)
        pairs = " ".join(f"{key}={_format_value(value)}" for key, value in fields.items())
        line = f"{_timestamp(record)[11:23]} {record.levelname.lower():7} {name} {pairs}".rstrip()
        return f"{line}\n{_format_traceback(record.exc_info[1])}" if record.exc_info and record.exc_info[1] else line


def _format_value(value: object) -> str:
    """Formats a value with control characters escaped, and in quotes if it contains spaces."""
    text = printable(str(value))
    return json.dumps(text, ensure_ascii=False) if " " in text else text
