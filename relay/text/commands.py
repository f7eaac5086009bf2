"""The commands that a sentence suggests: their words, and their option for one of several databases."""

import re
import shlex
from collections.abc import Sequence

from relay.text.messages import InlineCode, Message, format_message

_COMMAND = re.compile(r"relay ([a-z].*)", re.DOTALL)
_NEEDS_ESCAPE = re.compile(rb"[^ -~]|[`'\\]")
# A word of a command, as shlex.quote writes it.
_WORD = re.compile(r"""(?:'[^']*'|"[^"]*"|\S)+""")
# The commands that get no --database: they open no database, or help to find the right one.
_AS_WRITTEN = re.compile(r"(run|portal|status|endpoint -h|migrate --sql|endpoint list)$")
# The commands that bring databases to one state. Advice from a command on all databases leaves them without --database.
_ON_ALL = re.compile(r"(sync|pause|resume|endpoint rekey)\b")
_ALSO_ON_ALL = re.compile(r"(migrate|check|job list|dead list|timer list|endpoint list)\b")


def shell_quote(text: str) -> str:
    """Returns a text as one word of a command, in a form that neither a sentence nor a terminal changes."""
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    # bash, zsh and ksh read escapes within $'…'.
    return "$'" + _NEEDS_ESCAPE.sub(lambda found: f"\\x{found[0][0]:02x}".encode(), text.encode()).decode() + "'"


def scope_to_database(sentence: str, name: str, *, from_all_databases: bool = False) -> str:
    """Returns the sentence with `--database name` in each command in backticks; unchanged if the name is empty.

    A text with a user's words must be a `Message`, since any other is read as the relay's own wording.
    With `among_all`, the sentence comes from a command that works on all databases.
    """
    return _extended(sentence, name, [_ON_ALL] if from_all_databases else []) if name else sentence


def scope_to_databases(sentence: str, names: Sequence[str]) -> str:
    """Like `scope_to_database`, for a sentence that a command on all databases prints about those in `names`."""
    if len(names) == 1:
        return scope_to_database(sentence, names[0], from_all_databases=True)
    return _extended(sentence, "NAME", [_ON_ALL, _ALSO_ON_ALL])


def suggests_command(sentence: str, verb: str) -> bool:
    """Whether one of the sentence's commands is `relay verb`."""
    return any(
        isinstance(each, InlineCode) and each.text.split()[:2] == ["relay", verb]
        for each in format_message(sentence).parts
    )


def _extended(sentence: str, name: str, exempt: Sequence[re.Pattern[str]]) -> str:
    def extended(part: str | InlineCode) -> str | InlineCode:
        if not (isinstance(part, InlineCode) and (found := _COMMAND.fullmatch(part.text))):
            return part
        words = found[1]
        if "--database" in _WORD.findall(words) or any(each.match(words) for each in (_AS_WRITTEN, *exempt)):
            return part
        return InlineCode(f"{part.text} --database {name}")

    return Message(*map(extended, format_message(sentence).parts))
