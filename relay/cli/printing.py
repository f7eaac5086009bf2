"""Prints results and notices, labeled with their database when multiple databases are configured.

A *notice* is a one-line message on standard error, such as a warning or a hint.
"""

import contextlib
import contextvars
from collections.abc import Iterator
from dataclasses import dataclass

import click

from relay.text.commands import scope_to_database
from relay.text.escaping import printable


@dataclass(frozen=True, slots=True)
class OutputContext:
    """Identifies the database that the current task's output refers to.

    `database` is empty in a single-database configuration. `all_databases` is true if the command runs on all
    databases, and false if --database selected one. If `notice_buffer` is a list, notices are appended to it instead of
    being printed.
    """

    database: str = ""
    all_databases: bool = False
    notice_buffer: list[str] | None = None


_DEFAULT_CONTEXT = OutputContext()
OUTPUT_CONTEXT = contextvars.ContextVar("subject", default=_DEFAULT_CONTEXT)


@contextlib.contextmanager
def database_context(database: str) -> Iterator[None]:
    """Marks output within the block, including that of new tasks, as being about `database` (from --database)."""
    token = OUTPUT_CONTEXT.set(OutputContext(database))
    try:
        yield
    finally:
        OUTPUT_CONTEXT.reset(token)


def scope_commands(message: str) -> str:
    """Adds --database, where needed, to the `relay ...` commands that `message` suggests."""
    context = OUTPUT_CONTEXT.get()
    return scope_to_database(message, context.database, from_all_databases=context.all_databases)


def print_text(text: str) -> None:
    """Prints text on standard output. If the command runs on all databases, prefixes each line with the database."""
    click.echo("\n".join(_with_database_prefix(line) for line in text.split("\n")))


def print_notice(message: str) -> None:
    """Prints `message` as one line on standard error. Control characters are escaped, so untrusted text is safe."""
    if (buffer := OUTPUT_CONTEXT.get().notice_buffer) is not None:
        buffer.append(message)
    else:
        click.echo(f"relay: {printable(_with_database_prefix(scope_commands(message)))}", err=True)


def _with_database_prefix(line: str) -> str:
    context = OUTPUT_CONTEXT.get()
    return f"{context.database}: {line}" if context.all_databases else line
