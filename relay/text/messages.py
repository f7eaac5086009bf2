"""Structured messages that keep inline code separate from plain text, so user input is never parsed as code."""

import re
from dataclasses import dataclass
from typing import Self

# Commands are matched before other inline code, so that a stray backtick in a quoted error cannot hide them.
_COMMAND = re.compile(r"(`relay [a-z][^`]*`(?!relay ))")
_CODE = re.compile(r"(`[^`]+`)")


@dataclass(frozen=True, slots=True)
class InlineCode:
    """A command, SQL statement or setting within a message. It is printed in backticks."""

    text: str


class Message(str):
    """A string that records which of its parts are inline code. A `str` part is plain text, even with backticks.

    It subclasses `str` so that it works unchanged in exceptions and JSON. An f-string or `+` loses the parts.
    """

    parts: tuple[str | InlineCode, ...]

    def __new__(cls, *parts: str | InlineCode) -> Self:
        flat = tuple(piece for part in parts for piece in (part.parts if isinstance(part, Message) else [part]))
        message = super().__new__(
            cls, "".join(f"`{piece.text}`" if isinstance(piece, InlineCode) else piece for piece in flat)
        )
        message.parts = flat
        return message

    def __str__(self) -> str:
        # Return self so that `str(error)` keeps the parts of the error's message.
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self


class Advice(Message):
    """A message that consists of a cause and its remedy. A `Finding` shows the two separately."""

    cause: str
    remedy: str

    def __new__(cls, cause: str, remedy: str, separator: str = ": ") -> Self:
        """Treats `cause` as plain text, and parses inline code in `remedy` with `format_message`."""
        message = super().__new__(cls, cause, separator, format_message(remedy))
        message.cause, message.remedy = cause, format_message(remedy)
        return message


def format_message(template: str, /, **values: object) -> Message:
    """Builds a `Message` from a trusted template in which code is marked with backticks.

    Pass user-supplied text in `values`, which fill the template's `{fields}` after the backticks have been parsed.
    User-supplied text may appear in the template itself only after `shell_quote`.
    """
    if isinstance(template, Message):
        return template
    pieces = [piece for part in _COMMAND.split(template) for piece in _CODE.split(part)]
    filled = [piece.format_map(values) for piece in pieces] if values else pieces
    return Message(
        *(
            InlineCode(text[1:-1]) if _CODE.fullmatch(piece) else text
            for piece, text in zip(pieces, filled, strict=True)
            if text
        )
    )
