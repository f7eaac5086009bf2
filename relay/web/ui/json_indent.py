"""Indents JSON for display. Only whitespace changes, so numbers, escapes and duplicate keys appear as sent."""

import json
import re

#: Longer text is not indented, because that would block the event loop for too long.
MAX_CHARS = 65_536
# Deep nesting multiplies the size of the text. Indentation may add this many characters for each original character.
_MAX_GROWTH = 16
# Matches a string (which may be cut off), an empty object or array, or one punctuation mark in group 1.
_TOKEN = re.compile(r'"(?:[^"\\]+|\\.)*"?|[{\[][ \t\r\n]*[}\]]|([{}\[\],:])', re.DOTALL)
_WHITESPACE = " \t\r\n"
# Only the syntax matters, and `int` would reject a number with thousands of digits.
_validate = json.JSONDecoder(parse_int=len, parse_float=len).decode


def indent_json(text: str) -> str:
    """Indents a JSON object or array, even if its end is cut off, as in a truncated response.

    Returns any other text unchanged, including JSON that has a syntax error or is too long or too deeply nested.
    """
    if len(text) > MAX_CHARS or not text.lstrip(_WHITESPACE).startswith(("{", "[")):
        return text
    parts, depth, end, budget = list[str](), 0, 0, _MAX_GROWTH * len(text)
    for token in _TOKEN.finditer(text):
        if not (mark := token[1]):
            continue
        depth += (mark in "{[") - (mark in "}]")
        new_line = "\n" + "  " * depth
        spaced = ": " if mark == ":" else new_line + mark if mark in "}]" else mark + new_line
        if (budget := budget - len(spaced)) < 0:
            return text
        parts += [text[end : token.start()].strip(_WHITESPACE), spaced]
        end = token.end()
    # If a bracket is still open, the text may end in the middle of a value.
    if not _is_valid_before(text, end if depth > 0 else len(text) + 1):
        return text
    return "".join([*parts, text[end:].strip(_WHITESPACE)])


def _is_valid_before(text: str, position: int) -> bool:
    try:
        _validate(text)
    except json.JSONDecodeError as error:
        return error.pos >= position
    except RecursionError:
        return False
    return True
