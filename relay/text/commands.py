"""Helpers for the `relay` commands that messages suggest: shell quoting, and adding the `--database` option."""

import re
import shlex
from collections.abc import Sequence

from relay.text.messages import InlineCode, Message, format_message

_COMMAND = re.compile(r"relay ([a-z].*)", re.DOTALL)
_NEEDS_ESCAPE = re.compile(rb"[^ -~]|[`'\\]")
# Matches one shell word, as quoted by shlex.quote.
_WORD = re.compile(r"""(?:'[^']*'|"[^"]*"|\S)+""")
# --database is never added to these commands, because they either open no database or help to choose one.
_NEVER_SCOPED = re.compile(r"(run|portal|status|endpoint -h|migrate --sql|endpoint list)$")
# Commands that apply the same change to every database. --database is not added to them if the message that suggests
# them comes from a command that ran on all databases.
_ALL_DATABASE_UPDATES = re.compile(r"(sync|pause|resume|endpoint rekey)\b")
_OTHER_ALL_DATABASE_COMMANDS = re.compile(r"(migrate|check|job list|dead list|timer list|endpoint list)\b")


def shell_quote(text: str) -> str:
    """Quotes `text` as one shell word, escaping backticks and control characters so that it prints unchanged."""
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    # bash, zsh and ksh read escapes within $'…'.
    return "$'" + _NEEDS_ESCAPE.sub(lambda match: f"\\x{match[0][0]:02x}".encode(), text.encode()).decode() + "'"


def scope_to_database(message: str, name: str, *, from_all_databases: bool = False) -> str:
    """Adds `--database name` to each command in backticks. Returns the message unchanged if `name` is empty.

    A message that contains user-supplied text must be a `Message`, because backticks in a plain `str` are parsed as
    code. Set `from_all_databases` if the message comes from a command that runs on all databases.
    """
    return (
        _add_database_option(message, name, [_ALL_DATABASE_UPDATES] if from_all_databases else []) if name else message
    )


def scope_to_databases(message: str, names: Sequence[str]) -> str:
    """Like `scope_to_database`, for a message from a command that ran on all databases.

    `names` lists the databases that the message is about. If there are several, the option is `--database NAME`.
    """
    if len(names) == 1:
        return scope_to_database(message, names[0], from_all_databases=True)
    return _add_database_option(message, "NAME", [_ALL_DATABASE_UPDATES, _OTHER_ALL_DATABASE_COMMANDS])


def suggests_command(message: str, verb: str) -> bool:
    """Whether the message contains the command `relay <verb>` as inline code."""
    return any(
        isinstance(part, InlineCode) and part.text.split()[:2] == ["relay", verb]
        for part in format_message(message).parts
    )


def _add_database_option(message: str, name: str, exempt: Sequence[re.Pattern[str]]) -> str:
    def add_option(part: str | InlineCode) -> str | InlineCode:
        if not (isinstance(part, InlineCode) and (match := _COMMAND.fullmatch(part.text))):
            return part
        words = match[1]
        if "--database" in _WORD.findall(words) or any(pattern.match(words) for pattern in (_NEVER_SCOPED, *exempt)):
            return part
        return InlineCode(f"{part.text} --database {name}")

    return Message(*map(add_option, format_message(message).parts))
