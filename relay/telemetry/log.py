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

#: The database for which the current task works, if there are several. Each event names it, unless it has that field.
CURRENT_DATABASE = contextvars.ContextVar("database", default="")

_LOG = logging.getLogger("relay")
_USERINFO = re.compile(r"//[^/@\s]*@")
_QUERY = re.compile(r"\?[^\s'\")>]+")


def event(level: int, name: str, *, exc_info: BaseException | None = None, **fields: object) -> None:
    """Logs the event `name` with its fields, except those that are None.

    `fault` adds a traceback. It is for bugs, not for errors that a receiver or an operator caused.
    """
    if _LOG.isEnabledFor(level):
        trace = (type(exc_info), exc_info, exc_info.__traceback__) if exc_info is not None else None
        fields = {"database": None, **fields} | {"database": fields.get("database", CURRENT_DATABASE.get()) or None}
        known = {key: value for key, value in fields.items() if value is not None}
        _LOG.log(level, name, extra={"fields": known}, exc_info=trace)


#: Outlasts each `configure_logging`, since a reload must keep the order of the waiting lines.
LOG_STREAM = LogStream(lambda lines: event(logging.ERROR, "log_lines_dropped", lines=lines))


def configure_logging(level: str, log_format: LogFormat) -> None:
    """Writes events of `level` and above to standard error; `auto` is text on a terminal, and JSON otherwise.

    Python's warnings, and what libraries log with level warning or above, are written as the event `library`.
    """
    handler = logging.StreamHandler(sys.stderr if isinstance(sys.stderr, io.StringIO) else LOG_STREAM)
    as_text = log_format == "text" or (log_format == "auto" and sys.stderr.isatty())
    handler.setFormatter(_Text() if as_text else _Json())
    logging.basicConfig(level=logging.WARNING, handlers=[handler], force=True)
    logging.captureWarnings(capture=True)
    _LOG.setLevel(level.upper())


def redact_credentials(text: str) -> str:
    """Returns a message from a library without the user, password and query of the URLs in it."""
    return _QUERY.sub("?…", _USERINFO.sub("//…@", text))


def _instant(record: logging.LogRecord) -> str:
    return dt.datetime.fromtimestamp(record.created, dt.UTC).isoformat(timespec="milliseconds")


def _event(record: logging.LogRecord) -> tuple[str, dict[str, object]]:
    """Returns the name and the fields of a record's event."""
    if record.name == _LOG.name:
        return record.getMessage(), getattr(record, "fields", {})
    database = {"database": CURRENT_DATABASE.get()} if CURRENT_DATABASE.get() else {}
    return "library", {**database, "logger": record.name, "text": redact_credentials(record.getMessage())}


def _traceback(fault: BaseException) -> str:
    """Returns the traceback of `fault` and its causes, each with only the first line of its message.

    In PostgreSQL's errors, the other lines contain the failing row, and with it a payload.
    """
    return "".join(_frames(fault)).rstrip()


def _frames(fault: BaseException) -> Iterator[str]:
    before = fault.__cause__ or (None if fault.__suppress_context__ else fault.__context__)
    if before is not None:
        yield from _frames(before)
        yield "which led to:\n"
    yield from traceback.format_tb(fault.__traceback__)
    sentence = printable(redact_credentials((str(fault).splitlines() or [""])[0]))
    yield f"{type(fault).__module__}.{type(fault).__qualname__}: {sentence}\n"


class _Json(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        name, fields = _event(record)
        line: dict[str, object] = {"at": _instant(record), "level": record.levelname.lower(), "event": name, **fields}
        if record.exc_info and record.exc_info[1]:
            line["traceback"] = _traceback(record.exc_info[1])
        return printable_json(json.dumps(line, default=str, ensure_ascii=False))


class _Text(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        name, fields = _event(record)
        shown = " ".join(f"{key}={_one_line(value)}" for key, value in fields.items())
        line = f"{_instant(record)[11:23]} {record.levelname.lower():7} {name} {shown}".rstrip()
        return f"{line}\n{_traceback(record.exc_info[1])}" if record.exc_info and record.exc_info[1] else line


def _one_line(value: object) -> str:
    """Returns a value without control characters, in quotes if it contains spaces."""
    text = printable(str(value))
    return json.dumps(text, ensure_ascii=False) if " " in text else text
