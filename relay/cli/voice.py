"""Prints sentences, and knows which of several databases they are about."""

import contextlib
import contextvars
from collections.abc import Iterator
from dataclasses import dataclass

import click

from relay.text.commands import on_database
from relay.text.escaping import escaped


@dataclass(frozen=True, slots=True)
class Subject:
    """The database on which a task works. It has no name if it is the only one.

    It is `among_all` unless --database chose it. Remarks are appended to `held`, if that is a list, and not printed.
    """

    database: str = ""
    among_all: bool = False
    held: list[str] | None = None


_NO_SUBJECT = Subject()
SUBJECT = contextvars.ContextVar("subject", default=_NO_SUBJECT)


@contextlib.contextmanager
def about(database: str) -> Iterator[None]:
    """Makes the database that --database has chosen the subject, also of the tasks that start inside the context."""
    token = SUBJECT.set(Subject(database))
    try:
        yield
    finally:
        SUBJECT.reset(token)


def addressed(sentence: str) -> str:
    """Returns a sentence of the relay with --database in the commands that it suggests, if they need it."""
    subject = SUBJECT.get()
    return on_database(sentence, subject.database, among_all=subject.among_all)


def say(text: str) -> None:
    """Prints lines for people on standard output. Among all databases, each begins with the name of its own."""
    click.echo("\n".join(_named(line) for line in text.split("\n")))


def remark(sentence: str) -> None:
    """Prints a sentence on standard error, as one line. It may contain foreign text."""
    if (held := SUBJECT.get().held) is not None:
        held.append(sentence)
    else:
        click.echo(f"relay: {escaped(_named(addressed(sentence)))}", err=True)


def _named(line: str) -> str:
    subject = SUBJECT.get()
    return f"{subject.database}: {line}" if subject.among_all else line
