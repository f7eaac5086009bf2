"""Reads a path into a payload, for filters and bodies.

A path is a singular query of JSONPath (RFC 9535): it has only names and indexes, so it selects at most one value.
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
    """Returns the path whose `$` is at `start`, and the position of the first character that is no part of it."""
    steps, position = list[str | int](), start + 1
    while found := _STEP.match(text, position):
        try:
            steps.append(_step(found))
        except ValueError:  # an escape that JSON does not have
            break
        position = found.end()
    return tuple(steps), position


def format_path(path: JsonPath) -> str:
    """Returns a path in JSONPath syntax, for error messages."""
    return "$" + "".join(f".{step}" if str(step).isidentifier() else f"[{json.dumps(step)}]" for step in path)


def _step(found: re.Match[str]) -> str | int:
    if found["index"]:
        return int(found["index"])
    return str(json.loads(found["double"]) if found["double"] else found["name"] or found["single"])
