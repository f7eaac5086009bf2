"""Messages that keep their parts apart until they are printed, so that nobody has to search a user's text for them."""

import re
from dataclasses import dataclass
from typing import Self

# Commands are found first, so that a stray backtick in a quoted error does not hide them.
_COMMAND = re.compile(r"(`relay [a-z][^`]*`(?!relay ))")
_CODE = re.compile(r"(`[^`]+`)")


@dataclass(frozen=True, slots=True)
class InlineCode:
    """A command, a statement or a setting in a sentence. It is printed in backticks."""

    text: str


class Message(str):
    """A text that knows which of its parts are code. A `str` among the parts is plain text, whatever it contains.

    It is a `str`, so that errors and JSON take it as it is. An f-string or `+` loses the parts.
    """

    parts: tuple[str | InlineCode, ...]

    def __new__(cls, *parts: str | InlineCode) -> Self:
        flat = tuple(each for part in parts for each in (part.parts if isinstance(part, Message) else [part]))
        made = super().__new__(
            cls, "".join(f"`{each.text}`" if isinstance(each, InlineCode) else each for each in flat)
        )
        made.parts = flat
        return made

    def __str__(self) -> str:
        # So `str(error)` still has the parts of the error's sentence.
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self


class Advice(Message):
    """A sentence that consists of a cause and its remedy. Findings show the two separately."""

    cause: str
    remedy: str

    def __new__(cls, cause: str, remedy: str, separator: str = ": ") -> Self:
        """Takes the cause as plain text, and the remedy as `worded` does."""
        made = super().__new__(cls, cause, separator, format_message(remedy))
        made.cause, made.remedy = cause, format_message(remedy)
        return made


def format_message(wording: str, /, **values: object) -> Message:
    """Returns the relay's own wording, whose code stands in backticks, as a sentence.

    A user's text must come as one of `values`, which fill the wording's `{fields}` after its code has been found. Only
    a result of `shell_quote` may stand in the wording itself.
    """
    if isinstance(wording, Message):
        return wording
    pieces = [piece for part in _COMMAND.split(wording) for piece in _CODE.split(part)]
    filled = [each.format_map(values) for each in pieces] if values else pieces
    return Message(
        *(
            InlineCode(text[1:-1]) if _CODE.fullmatch(piece) else text
            for piece, text in zip(pieces, filled, strict=True)
            if text
        )
    )
