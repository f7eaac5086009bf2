"""Parses the JSONPath expressions in filters and body templates.

Only singular queries (RFC 9535) are supported. They consist of names and indexes, so they select at most one value.
"""

import json
import re

from relay.model.filter import JsonPath

SYNTAX_HINT = (
    "expected a path such as $.customer.id, $.items[0] or $['content-type']; wildcards and slices are not allowed"
)

_STEP = re.compile(
    r"""\.(?P<name>[^\W\d]\w*)|\[(?:(?P<index>0|-?[1-9][0-9]{0,8})|'(?P<single>[^'\\]*)'|(?P<double>"(?:[^"\\]|\\.)*"))]"""
)


def parse_path(text: str, start: int) -> tuple[JsonPath, int]:
    """Parses the path that starts with the `$` at index `start`. Returns the path and the index just after it."""
    steps, position = list[str | int](), start + 1
    while match := _STEP.match(text, position):
        try:
            steps.append(_parse_step(match))
        except ValueError:  # invalid JSON escape sequence
            break
        position = match.end()
    return tuple(steps), position


def format_path(path: JsonPath) -> str:
    """Returns a path in JSONPath syntax, for error messages."""
    return "$" + "".join(f".{step}" if str(step).isidentifier() else f"[{json.dumps(step)}]" for step in path)


def _parse_step(match: re.Match[str]) -> str | int:
    if match["index"]:
        return int(match["index"])
    return str(json.loads(match["double"]) if match["double"] else match["name"] or match["single"])
