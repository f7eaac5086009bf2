"""Prints sentences, and knows which of several databases they are about."""

import contextlib
import contextvars
from collections.abc import Iterator
from dataclasses import dataclass

import click

from relay.text.commands import scope_to_database
from relay.text.escaping import printable


@dataclass(frozen=True, slots=True)
class OutputContext:
    """The database that a task's output is about. A single database has no name.

    `all_databases` is true if the command works on all databases, and false if --database chose this one. If `held` is a
    list, remarks are appended to it and not printed.
    """

    database: str = ""
    all_databases: bool = False
    notice_buffer: list[str] | None = None


_NO_SUBJECT = OutputContext()
OUTPUT_CONTEXT = contextvars.ContextVar("subject", default=_NO_SUBJECT)


@contextlib.contextmanager
def database_context(database: str) -> Iterator[None]:
    """A context in which output is about the database that --database chose. Tasks that start in it inherit that."""
    token = OUTPUT_CONTEXT.set(OutputContext(database))
    try:
        yield
    finally:
        OUTPUT_CONTEXT.reset(token)


def scope_commands(message: str) -> str:
    """Returns a sentence of the relay with --database in the commands that it suggests, if they need it."""
    subject = OUTPUT_CONTEXT.get()
    return scope_to_database(message, subject.database, from_all_databases=subject.all_databases)


def print_text(text: str) -> None:
    """Prints lines for people on standard output. In a command on all databases, each begins with its database."""
    click.echo("\n".join(_named(line) for line in text.split("\n")))


def print_notice(message: str) -> None:
    """Prints a sentence on standard error, as one line. It may contain foreign text."""
    if (held := OUTPUT_CONTEXT.get().notice_buffer) is not None:
        held.append(message)
    else:
        click.echo(f"relay: {printable(_named(scope_commands(message)))}", err=True)


def _named(line: str) -> str:
    subject = OUTPUT_CONTEXT.get()
    return f"{subject.database}: {line}" if subject.all_databases else line
