"""What a scalar of YAML means: the core schema of YAML 1.2, in which dates and words such as `yes` are text."""

import base64
import math
import re
from decimal import Decimal

from yaml import ScalarNode

TAG_PREFIX = "tag:yaml.org,2002:"
_LONGEST_NUMBER = 64  # characters; Python refuses to convert numbers of thousands of digits
_WORDS = {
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
# The spellings that mean something else in YAML 1.1: 010 is 8, 1:30 is 90, and 08 is text.
_OCTAL_1_1 = re.compile(r"\+?0_*[0-7][0-7_]*")
_BASE_60_1_1 = re.compile(r"\+?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9]*)?")
_TEXT_1_1 = re.compile(r"[-+]?0o?[0-9]+")
_MISMATCH = "the tag (!…) does not match the value; remove it, or quote text that begins with !"

ScalarValue = str | int | float | bool | None


def scalar_value(node: ScalarNode, *, is_yaml_1_1: bool) -> ScalarValue:
    """Return the value of a scalar; raises ValueError with a sentence that does not quote it."""
    text = str(node.value)
    untagged = _untagged_1_1 if is_yaml_1_1 else _untagged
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
    raise ValueError(_MISMATCH)


def lost_digits_message(node: ScalarNode, value: ScalarValue) -> str | None:
    """Return a message if `value` is a number that has lost leading zeros or digits of its scalar."""
    text = str(node.value)
    if type(value) is int and _LEADING_ZERO.match(text):
        return "number with a leading zero; quote it if it is text, or remove the zero"
    if type(value) is float and math.isfinite(value) and _DECIMAL.fullmatch(text):
        # A number that has become 0 may have an exponent that is too large for a Decimal.
        written = Decimal(text if value else text.lower().partition("e")[0])
        if written != Decimal(repr(value)):
            return "number that would be rounded; write at most 15 digits, or quote it if it is text"
    return None


def parse_number_literal(text: str) -> int | float | None:
    """Return the number in text such as `1_000` or `0b11`, or None.

    These spellings are text in the core schema, so they are numbers only where a number is expected.
    """
    digits = text.replace("_", "")
    if len(text) > _LONGEST_NUMBER:
        return None
    if _ANY_BASE.fullmatch(digits):
        return int(digits, 0)
    return _number(digits) if _FLOAT.fullmatch(digits) else None


def _untagged(text: str) -> ScalarValue:
    if text in _WORDS:
        return _WORDS[text]
    if not (_INTEGER.fullmatch(text) or _FLOAT.fullmatch(text)):
        return text
    if len(text) > _LONGEST_NUMBER:
        raise ValueError(f"number with {len(text)} characters; quote it if it is text")
    return _number(text)


def _untagged_1_1(text: str) -> ScalarValue:
    if len(text) > _LONGEST_NUMBER:
        return _untagged(text)
    digits = text.replace("_", "")
    if _OCTAL_1_1.fullmatch(text):
        return int(digits, 8)
    if _BASE_60_1_1.fullmatch(text):
        places = reversed(digits.split(":"))
        return sum(_number(place) * int(60**power) for power, place in enumerate(places))
    return text if _TEXT_1_1.fullmatch(text) else _untagged(text)


def _number(text: str) -> int | float:
    if _INTEGER.fullmatch(text):
        return int(text, 0) if text[:2] in ("0o", "0x") else int(text)
    return float(text if text[-1].isdigit() or text[-1] == "." else text.replace(".", ""))


def _from_base64(text: str) -> str:
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode()
    except ValueError:
        raise ValueError(_MISMATCH) from None
