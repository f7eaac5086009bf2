"""Finds the field whose text PostgreSQL cannot take: NUL, a lone surrogate, or a character that its encoding lacks.

Only the server knows what its encoding has, so the text is sent, and the error is traced back to the field.
"""

import contextlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping

import psycopg
from psycopg import errors

from relay.errors import InvalidFieldError

#: The names and values of what a person has sent. A value may be a list or a mapping.
InputFields = Iterable[tuple[str, object]]

# The server's messages are translated, but the character is always in one of these forms: as bytes in the message, or
# as the last escape in the JSON that the context quotes.
_BYTES = re.compile(r"0x([0-9a-f]{2})\b")
_ESCAPE = re.compile(r"\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|\\u[0-9a-f]{4}")
_ABOUT_TEXT = (errors.UntranslatableCharacter, errors.CharacterNotInRepertoire, errors.InvalidTextRepresentation)


@contextlib.contextmanager
def translate_text_errors(given: Callable[[], InputFields]) -> Iterator[None]:
    """Raises InvalidFieldError instead of an error about a character, if a field that is `given` has it."""
    try:
        yield
    except (psycopg.DataError, UnicodeEncodeError) as error:
        character = _character(error)
        field = character and next((name for name, value in given() if _has(value, character)), None)
        if not character or not field:
            raise
        raise InvalidFieldError(field, _sentence(character)) from None


def _character(error: psycopg.DataError | UnicodeEncodeError) -> str | None:
    if isinstance(error, UnicodeEncodeError):
        return error.object[error.start] if error.encoding == "utf-8" else None
    if error.sqlstate is None:  # psycopg's own check
        return "\0" if "NUL" in str(error) else None
    if not isinstance(error, _ABOUT_TEXT):
        return None
    if escapes := _ESCAPE.findall((error.diag.context or "").partition("\n")[0]):
        return str(json.loads(f'"{escapes[-1]}"'))
    sequence = bytes.fromhex("".join(_BYTES.findall(error.diag.message_primary or "")))
    return None if isinstance(error, errors.InvalidTextRepresentation) else sequence.decode(errors="ignore")[:1]


def _has(value: object, character: str) -> bool:
    waiting = [value]
    while waiting:
        match waiting.pop():
            case str() as text if character in text:
                return True
            case Mapping() as mapping:
                waiting += mapping.items()
            case list() | tuple() as items:
                waiting += items
    return False


def _sentence(character: str) -> str:
    if character == "\0" or "\ud800" <= character <= "\udfff":
        return "expected UTF-8 text without NUL"
    shown = f"{character} " if character.isprintable() else ""
    return f"the character {shown}(U+{ord(character):04X}) is not in the database's encoding; replace or remove it"
