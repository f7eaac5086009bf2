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
    """The database that a task's output is about. A single database has no name.

    `among_all` is true if the command works on all databases, and false if --database chose this one. If `held` is a
    list, remarks are appended to it and not printed.
    """

    database: str = ""
    among_all: bool = False
    held: list[str] | None = None


_NO_SUBJECT = Subject()
SUBJECT = contextvars.ContextVar("subject", default=_NO_SUBJECT)


@contextlib.contextmanager
def about(database: str) -> Iterator[None]:
    """A context in which output is about the database that --database chose. Tasks that start in it inherit that."""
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
    """Prints lines for people on standard output. In a command on all databases, each begins with its database."""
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
