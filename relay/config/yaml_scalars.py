"""Converts YAML scalars to Python values using the YAML 1.2 core schema, in which dates and `yes` are strings."""

import base64
import math
import re
from decimal import Decimal

from yaml import ScalarNode

TAG_PREFIX = "tag:yaml.org,2002:"
_MAX_NUMBER_LENGTH = 64  # Python's int() rejects strings with thousands of digits
_KEYWORDS = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_TAGGED_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "y", "on"), True),
    **dict.fromkeys(("false", "no", "n", "off"), False),
}
_INTEGER = re.compile(r"[-+]?[0-9]+|0o[0-7]+|0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?|[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
_ANY_BASE = re.compile(r"[-+]?(0b[01]+|0o[0-7]+|0x[0-9a-fA-F]+)")
_LEADING_ZERO = re.compile(r"[-+]?0[0-9]")
_DECIMAL = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
# Literals that YAML 1.1 parses differently from YAML 1.2: 010 is 8, 1:30 is 90, and 08 is a string.
_OCTAL_1_1 = re.compile(r"\+?0_*[0-7][0-7_]*")
_BASE_60_1_1 = re.compile(r"\+?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9]*)?")
_TEXT_1_1 = re.compile(r"[-+]?0o?[0-9]+")
_TAG_MISMATCH = "the tag (!…) does not match the value; remove it, or quote text that begins with !"

ScalarValue = str | int | float | bool | None


def scalar_value(node: ScalarNode, *, is_yaml_1_1: bool) -> ScalarValue:
    """Returns the Python value of a scalar. Raises ValueError, whose message never quotes the value."""
    text = str(node.value)
    untagged = _parse_untagged_1_1 if is_yaml_1_1 else _parse_untagged
    if not node.tag:
        return text if node.style else untagged(text)
    match node.tag.removeprefix(TAG_PREFIX):
        case "str":
            return text
        case "null":
            return None
        case "bool" if text.lower() in _TAGGED_BOOLEANS:
            return _TAGGED_BOOLEANS[text.lower()]
        case "binary":
            return _from_base64(text)
        case "int" | "float" as name:
            value = untagged(text)
            number = parse_number_literal(value) if isinstance(value, str) else value
            if type(number) is int or (type(number) is float and name == "float"):
                return number
    raise ValueError(_TAG_MISMATCH)


def lost_digits_message(text: str, value: ScalarValue) -> str | None:
    """Returns an error message if parsing `text` as the number `value` dropped leading zeros or lost precision."""
    if type(value) is int and _LEADING_ZERO.match(text):
        return "number with a leading zero; quote it if it is text, or remove the zero"
    if type(value) is float and math.isfinite(value) and _DECIMAL.fullmatch(text):
        # If the value underflowed to 0, drop the exponent, which may be too large for Decimal.
        exact = Decimal(text if value else text.lower().partition("e")[0])
        if exact != Decimal(repr(value)):
            return "number that would be rounded; write at most 15 digits, or quote it if it is text"
    return None


def parse_number_literal(text: str) -> int | float | None:
    """Parses a number literal such as `1_000` or `0b11`, or returns None.

    The YAML core schema treats these literals as strings, so they are converted only where a number is expected.
    """
    digits = text.replace("_", "")
    if len(text) > _MAX_NUMBER_LENGTH:
        return None
    if _ANY_BASE.fullmatch(digits):
        return int(digits, 0)
    return _parse_number(digits) if _FLOAT.fullmatch(digits) else None


def _parse_untagged(text: str) -> ScalarValue:
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if not (_INTEGER.fullmatch(text) or _FLOAT.fullmatch(text)):
        return text
    if len(text) > _MAX_NUMBER_LENGTH:
        raise ValueError(f"number with {len(text)} characters; quote it if it is text")
    return _parse_number(text)


def _parse_untagged_1_1(text: str) -> ScalarValue:
    if len(text) > _MAX_NUMBER_LENGTH:
        return _parse_untagged(text)
    digits = text.replace("_", "")
    if _OCTAL_1_1.fullmatch(text):
        return int(digits, 8)
    if _BASE_60_1_1.fullmatch(text):
        places = reversed(digits.split(":"))
        return sum(_parse_number(place) * int(60**power) for power, place in enumerate(places))
    return text if _TEXT_1_1.fullmatch(text) else _parse_untagged(text)


def _parse_number(text: str) -> int | float:
    if _INTEGER.fullmatch(text):
        return int(text, 0) if text[:2] in ("0o", "0x") else int(text)
    return float(text if text[-1].isdigit() or text[-1] == "." else text.replace(".", ""))


def _from_base64(text: str) -> str:
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode()
    except ValueError:
        raise ValueError(_TAG_MISMATCH) from None
