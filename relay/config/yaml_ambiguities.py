"""Finds unquoted values that YAML probably parses differently from what the author intended.

These values are valid, so they cause only warnings. A warning never quotes the value, which may be a secret.
"""

import re
from enum import Enum, auto

from ruamel.yaml.nodes import ScalarNode

from relay.config.errors import KeyPath, is_in_body, is_in_filter, is_in_query, is_in_schema
from relay.config.yaml_scalars import ScalarValue, lost_digits_message

# Matches a YAML comment that was probably meant as part of the value: either no space follows the "#", or the comment
# contains a template field such as {$.id}.
_ACCIDENTAL_COMMENT = re.compile(r" #(?:[^\s#]|[^\r\n]*\{\$)")
_ANCHOR = re.compile(r"&([^\s,\[\]{}]+)")
_BARE_TAG = re.compile(r"!\s")
# Strings that YAML may parse as numbers: a phone number, a hash whose only letter is "e", a long hexadecimal address,
# or (in YAML 1.1) a time of day.
_NUMBER_LIKE_TEXT = re.compile(r"\+[0-9]+|[0-9]{3,}[eE][0-9]+|0x[0-9a-fA-F]{17,}|[0-9]+(:[0-9]+)+")
_TRAILING_ZERO = re.compile(r"[0-9]+\.[0-9]+0")
_VERSION_KEY = re.compile(r"version|release|(?<![a-z])(v|ver|rev)$", re.IGNORECASE)
_BOOLEAN_WORDS = frozenset({"yes", "no", "on", "off"})
# Settings that accept arbitrary text. `value_kind` detects the settings that accept arbitrary JSON separately.
_FREE_TEXT_KEYS = frozenset({"headers", "parameters", "description", "name", "prefix", "content", "username"})
_NUMBER_CHANGED = "is read as a number, which changes its formatting; put it in quotes if it is text"


class ValueKind(Enum):
    """The kind of value that a setting accepts. The less restricted the kind, the more mistakes pass validation."""

    RESTRICTED = auto()
    TEXT = auto()
    #: Text, or an integer or boolean that is converted to text.
    QUERY = auto()
    JSON = auto()


def value_kind(path: KeyPath) -> ValueKind:
    """Returns the kind of value that the setting at `path` accepts."""
    is_example = path[:2] == ("endpoints", "topics") and path[3:4] == ("example",)
    is_argument = path[:1] == ("destinations",) and path[2:4] == ("httpx", "arguments")
    if is_in_filter(path) or is_in_body(path) or is_in_schema(path) or is_example or is_argument:
        return ValueKind.JSON
    if is_in_query(path):
        return ValueKind.QUERY
    return ValueKind.RESTRICTED if _FREE_TEXT_KEYS.isdisjoint(path[1:]) else ValueKind.TEXT


def ambiguity_warning(node: ScalarNode, value: ScalarValue, path: KeyPath, text: str, kind: ValueKind) -> str | None:
    """Returns a warning if the scalar at `path` is probably misparsed, or else None. `text` is the whole document."""
    if node.style or node.tag:
        return None
    start, end = node.start_mark.index, node.end_mark.index
    is_free_form = kind is not ValueKind.RESTRICTED
    if _ACCIDENTAL_COMMENT.match(text, end) and (not node.value or (is_free_form and isinstance(value, str))):
        effect = "ends at the #" if node.value else "is empty"
        return (
            f"{effect}, since YAML reads # as the start of a comment; put the value in quotes, "
            "or a comment on a line of its own"
        )
    if is_free_form and (anchor := _ANCHOR.match(text, start, end)) and f"*{anchor[1]}" not in text:
        return "loses its first word, since YAML reads & as the start of an anchor; put the value in quotes"
    if _BARE_TAG.match(text, start, end):
        return "loses its !, which YAML reads as a tag; put the value in quotes"
    if kind is ValueKind.JSON:
        return lost_digits_message(str(node.value), value) or _type_warning(str(node.value), value, path)
    return _query_warning(str(node.value), value) if kind is ValueKind.QUERY else None


def _query_warning(literal: str, value: ScalarValue) -> str | None:
    """Returns a warning if a query parameter would be sent with a different spelling than it has in the file."""
    if not isinstance(value, int) or str(value).lower() == literal:
        return None
    if isinstance(value, bool):
        return "is read as a boolean, which is sent in lowercase; put it in quotes to keep the capital letters"
    return _NUMBER_CHANGED


def _type_warning(literal: str, value: ScalarValue, path: KeyPath) -> str | None:
    if isinstance(value, str):
        is_boolean_word = value in _BOOLEAN_WORDS
        return (
            "is read as a string, not a boolean; write true or false, or put the string in quotes"
            if is_boolean_word
            else None
        )
    is_version = _VERSION_KEY.search(str(path[-1])) and _TRAILING_ZERO.fullmatch(literal)
    if is_version or _NUMBER_LIKE_TEXT.fullmatch(literal):
        return _NUMBER_CHANGED
    return None
