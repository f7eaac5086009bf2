"""Finds values without quotes that YAML probably reads otherwise than their writer meant.

They are valid, so each gets only a warning. No warning quotes a value, since it may be a secret.
"""

import re
from enum import Enum, auto

from yaml import ScalarNode

from relay.config.errors import KeyPath, is_in_body, is_in_filter, is_in_query
from relay.config.yaml_scalars import ScalarValue, lost_digits_message

# Finds a comment that is probably the rest of a value. A real comment begins with a space, and has no body field.
_CUT_OFF = re.compile(r" #(?:[^\s#]|[^\r\n]*\{\$)")
_ANCHOR = re.compile(r"&([^\s,\[\]{}]+)")
_BARE_TAG = re.compile(r"!\s")
# Text that looks like a number: a telephone number, a hash with one letter e, a hexadecimal address, and a time of day
# in YAML 1.1.
_NO_QUANTITY = re.compile(r"\+[0-9]+|[0-9]{3,}[eE][0-9]+|0x[0-9a-fA-F]{17,}|[0-9]+(:[0-9]+)+")
_LOST_ZERO = re.compile(r"[0-9]+\.[0-9]+0")
_VERSION_KEY = re.compile(r"version|release|(?<![a-z])(v|ver|rev)$", re.IGNORECASE)
_SWITCHES = frozenset({"yes", "no", "on", "off"})
# The settings that take any text, beside those that take any JSON.
_FREE_TEXT = frozenset({"headers", "parameters", "description", "name", "prefix", "content", "username"})
_NUMBER_CHANGED = "is read as a number, which changes its formatting; put it in quotes if it is text"


class ValueKind(Enum):
    """The values that a setting accepts, which determine the mistakes that its validation cannot catch."""

    RESTRICTED = auto()
    TEXT = auto()
    #: Text, or an integer or boolean that is converted to text.
    QUERY = auto()
    JSON = auto()


def value_kind(path: KeyPath) -> ValueKind:
    """Return the kind of value that the setting at `path` accepts."""
    is_example = path[:2] == ("endpoints", "topics") and path[3:4] == ("example",)
    is_argument = path[:1] == ("destinations",) and path[2:4] == ("httpx", "arguments")
    if is_in_filter(path) or is_in_body(path) or is_example or is_argument:
        return ValueKind.JSON
    if is_in_query(path):
        return ValueKind.QUERY
    return ValueKind.RESTRICTED if _FREE_TEXT.isdisjoint(path[1:]) else ValueKind.TEXT


def ambiguity_warning(node: ScalarNode, value: ScalarValue, path: KeyPath, text: str, kind: ValueKind) -> str | None:
    """Return a sentence about the scalar at `path` of the document `text`, or None if it is probably meant so."""
    if node.style or node.tag:
        return None
    start, end = node.start_mark.index, node.end_mark.index
    is_free = kind is not ValueKind.RESTRICTED
    if _CUT_OFF.match(text, end) and (not node.value or (is_free and isinstance(value, str))):
        what = "ends at the #" if node.value else "is empty"
        return (
            f"{what}, since YAML reads # as the start of a comment; put the value in quotes, or a comment on a line of "
            "its own"
        )
    if is_free and (anchor := _ANCHOR.match(text, start, end)) and f"*{anchor[1]}" not in text:
        return "loses its first word, since YAML reads & as the start of an anchor; put the value in quotes"
    if _BARE_TAG.match(text, start, end):
        return "loses its !, which YAML reads as a tag; put the value in quotes"
    if kind is ValueKind.JSON:
        return lost_digits_message(node, value) or _of_type(str(node.value), value, path)
    return _query_warning(str(node.value), value) if kind is ValueKind.QUERY else None


def _query_warning(written: str, value: ScalarValue) -> str | None:
    """Return a warning if the text that is sent differs from the text in the file."""
    if not isinstance(value, int) or str(value).lower() == written:
        return None
    if isinstance(value, bool):
        return "is read as a boolean, which is sent in lowercase; put it in quotes to keep the capital letters"
    return _NUMBER_CHANGED


def _of_type(written: str, value: ScalarValue, path: KeyPath) -> str | None:
    if isinstance(value, str):
        is_switch = value in _SWITCHES
        return (
            "is read as a string, not a boolean; write true or false, or put the string in quotes"
            if is_switch
            else None
        )
    is_version = _VERSION_KEY.search(str(path[-1])) and _LOST_ZERO.fullmatch(written)
    if is_version or _NO_QUANTITY.fullmatch(written):
        return _NUMBER_CHANGED
    return None
