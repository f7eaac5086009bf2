"""Finds the error messages in a JSON response. It scans tokens, because `json` cannot parse a truncated response."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from relay.text.split_words import mark_escape, omit_split_words

# A string ends at its closing quote, or else before a truncated escape or at the end of the input.
_TOKEN = re.compile(r'"((?:[^"\\]++|\\u[0-9A-Fa-f]{4}|\\[^u])*+)"?|[{}\[\],]')
_ESCAPE = re.compile(r'\\(?:u[Dd][89ABab][0-9A-Fa-f]{2}\\u[Dd][C-Fc-f][0-9A-Fa-f]{2}|u[0-9A-Fa-f]{4}|["\\/bfnrt])')
_MAX_DEPTH = 5
_MAX_MESSAGES = 20  # more than fit on one line
_ITEM = "[]"  # stands for any array index in a path

# Messages are read only at the top level and under these keys. Any other object may be an echo of the payload.
_ERROR_KEYS = frozenset({"error", "errors", "detail", "details"})
_MESSAGE_KEYS = _ERROR_KEYS | {
    *("message", "messages", "msg", "title", "description", "reason"),
    *("error_description", "error_message", "errormessage", "errormessages"),
}
_CODE_KEYS = frozenset({"code", "field"})
_EXCEPTION_KEYS = frozenset({"exception", "trace"})
_METADATA_KEYS = frozenset({"timestamp", "path", "status", "type", "instance", "requestid", "traceid"})


@dataclass(slots=True)
class JsonErrors:
    """The strings of a JSON response that describe an error, each in document order."""

    messages: list[str] = field(default_factory=list)
    #: Error codes and the names of invalid fields.
    codes: list[str] = field(default_factory=list)
    #: The exceptions that a server in debug mode adds.
    exceptions: list[str] = field(default_factory=list)
    #: Whether there are additional strings, other than metadata such as a timestamp.
    has_other_text: bool = False


def find_errors(text: str) -> JsonErrors:
    """Classifies the strings of a JSON response by their keys."""
    errors = JsonErrors()
    for path, value in _iter_strings(text):
        if len(errors.messages) == _MAX_MESSAGES:
            break
        keys = [key.lower() for key in path if key != _ITEM]
        # A list under `title` or `description` holds the validation errors of a field with that name.
        is_field = path[-1] == _ITEM and keys in (["title"], ["description"])
        if not keys or is_field or not _ERROR_KEYS.issuperset(keys[:-1]):
            errors.has_other_text = True
        elif path[0] == "errors" and len(keys) == 2 and path[1] not in (_ITEM, "message", "detail"):
            errors.messages.append(f"{_decode(path[1])}: {_decode(value)}")  # validation errors by field name
        elif keys[-1] in _MESSAGE_KEYS:
            errors.messages.append(_decode(value))
        elif keys[-1] in _CODE_KEYS:
            errors.codes.append(_decode(value))
        elif keys[-1] in _EXCEPTION_KEYS:
            errors.exceptions.append(_decode(value))
        elif keys[-1] not in _METADATA_KEYS:
            errors.has_other_text = True
    return errors


def _iter_strings(text: str) -> Iterator[tuple[list[str], str]]:
    """Yields the path and the undecoded content of each string value, down to `_MAX_DEPTH`."""
    path: list[str | None] = []  # None means that an object's next key has not been read yet
    for match in _TOKEN.finditer(text):
        symbol = match[0]
        if symbol in ("{", "["):
            path.append(None if symbol == "{" else _ITEM)
        elif not path:
            return
        elif symbol in ("}", "]"):
            path.pop()
        elif match[1] is None:  # a comma
            path[-1] = _ITEM if path[-1] == _ITEM else None
        elif path[-1] is None:
            path[-1] = match[1]
        elif len(path) <= _MAX_DEPTH:
            yield [key or "" for key in path], match[1]


def _decode(content: str) -> str:
    text = _ESCAPE.sub(lambda escape: mark_escape(json.loads(f'"{escape[0]}"')), content)
    return " ".join(omit_split_words(text).split())
