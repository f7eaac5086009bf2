"""Identifies the input field that contains a character that PostgreSQL cannot store.

Such a character is NUL, a lone surrogate, or any character outside the database's encoding. Only the server can check
its encoding, so the text is sent first, and the resulting error is traced back to the field.
"""

import contextlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping

import psycopg
from psycopg import errors

from relay.errors import InvalidFieldError

#: User input as (field name, value) pairs. A value may be a list or a mapping.
InputFields = Iterable[tuple[str, object]]

# Server messages may be localized, but the offending character always appears in one of two forms: as hex bytes in the
# message, or as the last Unicode escape in the JSON that the error context quotes.
_BYTES = re.compile(r"0x([0-9a-f]{2})\b")
_ESCAPE = re.compile(r"\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|\\u[0-9a-f]{4}")
_TEXT_ERRORS = (errors.UntranslatableCharacter, errors.CharacterNotInRepertoire, errors.InvalidTextRepresentation)


@contextlib.contextmanager
def translate_text_errors(get_fields: Callable[[], InputFields]) -> Iterator[None]:
    """Converts an invalid-character error to InvalidFieldError if a field from `get_fields` contains the character."""
    try:
        yield
    except (psycopg.DataError, UnicodeEncodeError) as error:
        character = _offending_character(error)
        field = character and next((name for name, value in get_fields() if _contains(value, character)), None)
        if not character or not field:
            raise
        raise InvalidFieldError(field, _error_message(character)) from None


def _offending_character(error: psycopg.DataError | UnicodeEncodeError) -> str | None:
    if isinstance(error, UnicodeEncodeError):
        return error.object[error.start] if error.encoding == "utf-8" else None
    if error.sqlstate is None:  # raised by psycopg, not by the server
        return "\0" if "NUL" in str(error) else None
    if not isinstance(error, _TEXT_ERRORS):
        return None
    if escapes := _ESCAPE.findall((error.diag.context or "").partition("\n")[0]):
        return str(json.loads(f'"{escapes[-1]}"'))
    sequence = bytes.fromhex("".join(_BYTES.findall(error.diag.message_primary or "")))
    return None if isinstance(error, errors.InvalidTextRepresentation) else sequence.decode(errors="ignore")[:1]


def _contains(value: object, character: str) -> bool:
    stack = [value]
    while stack:
        match stack.pop():
            case str() as text if character in text:
                return True
            case Mapping() as mapping:
                stack += mapping.items()
            case list() | tuple() as items:
                stack += items
    return False


def _error_message(character: str) -> str:
    if character == "\0" or "\ud800" <= character <= "\udfff":
        return "expected UTF-8 text without NUL"
    shown = f"{character} " if character.isprintable() else ""
    return f"the character {shown}(U+{ord(character):04X}) is not in the database's encoding; replace or remove it"
