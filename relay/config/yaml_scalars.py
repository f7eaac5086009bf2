"""Converts YAML scalars to Python values using the YAML 1.2 core schema, in which dates and `yes` are strings.

ruamel.yaml's own types differ from that schema: it would turn the ID `1_0` in a request body into the number 10.
"""

import math
import re
from decimal import Decimal

from ruamel.yaml.nodes import ScalarNode

TAG_PREFIX = "tag:yaml.org,2002:"
_MAX_NUMBER_LENGTH = 64  # Python's int() rejects strings with thousands of digits
_KEYWORDS = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"[-+]?[0-9]+|0o[0-7]+|0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?|[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
_LEADING_ZERO = re.compile(r"[-+]?0[0-9]")
_DECIMAL = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
# Literals that YAML 1.1 parses differently from YAML 1.2: 010 is 8, 1:30 is 90, and 08 is a string.
_OCTAL_1_1 = re.compile(r"\+?0_*[0-7][0-7_]*")
_BASE_60_1_1 = re.compile(r"\+?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9]*)?")
_TEXT_1_1 = re.compile(r"[-+]?0o?[0-9]+")
_TAG_TYPES = {"null": (type(None),), "bool": (bool,), "int": (int,), "float": (float, int)}
_TAG_MISMATCH = "the tag (!…) is unsupported or does not match the value; remove it, or quote text that begins with !"

ScalarValue = str | int | float | bool | None


def scalar_value(node: ScalarNode, *, is_yaml_1_1: bool) -> ScalarValue:
    """Returns the Python value of a scalar. Raises ValueError, whose message never quotes the value."""
    text = str(node.value)
    untagged = _parse_untagged_1_1 if is_yaml_1_1 else _parse_untagged
    if not node.tag:
        return text if node.style else untagged(text)
    name = node.tag.removeprefix(TAG_PREFIX)
    if name == "str":
        return text
    if type(value := untagged(text)) not in _TAG_TYPES.get(name, ()):
        raise ValueError(_TAG_MISMATCH)
    return value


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
