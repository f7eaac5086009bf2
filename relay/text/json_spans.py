"""Finds where values stand in JSON text, so that they can be copied as they were written.

Parsing and writing them again would round numbers or take several times as long. Only the objects and arrays on the way
to a wanted value are read here, member by member. The scanner of `json` checks and skips everything else.
"""

import json
import re
from collections import deque
from collections.abc import Generator, Mapping
from typing import NamedTuple, NoReturn

#: The names and indexes to look for, each with those to look for in its value.
WantedPaths = Mapping[str | int, "WantedPaths"]

# About a third of a millisecond of work.
_MEMBERS_AT_ONCE = 200
_SPACE = re.compile(r"[ \t\n\r]*")
_PUNCTUATION = re.compile(r"[ \t\n\r]*([,:\]}])[ \t\n\r]*")


class Span(NamedTuple):
    """A value is `text[start:end]`. `inside` has those of its members that were wanted."""

    start: int
    end: int
    children: Mapping[str | int, "Span"]


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


# `len` drops each number and object as soon as it is read.
_scan = json.JSONDecoder(parse_float=len, parse_int=len, parse_constant=_refuse, object_hook=len).raw_decode


def find_spans(text: str, wanted: WantedPaths) -> Generator[None, None, Span]:
    """Returns the span of the whole value. Yields now and then, so that the caller can let other work run.

    The last of equal keys counts, and a negative index counts from the end. Raises ValueError unless all of `text` is
    JSON, and RecursionError if it is nested too deeply.
    """
    span = yield from _Reader(text).value(_after_space(text, 0), wanted)
    if _after_space(text, span.end) < len(text):
        raise ValueError("text follows the value")
    return span


class _Reader:
    """Counts the members that it has read, at any level."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._members = 0

    def value(self, start: int, wanted: WantedPaths) -> Generator[None, None, Span]:
        """Returns the span of the value that begins at `start`."""
        text = self._text
        closing = {"{": "}", "[": "]"}.get(text[start : start + 1])
        if not wanted or closing is None or text.startswith(closing, position := _after_space(text, start + 1)):
            return Span(start, _scan(text, start)[1], {})
        inside: dict[str | int, Span] = {}
        indexes = [step for step in wanted if isinstance(step, int) and closing == "]"]
        from_end = [step for step in indexes if step < 0]
        last_starts = deque[int](maxlen=-min(from_end, default=0))
        index, mark = 0, ","
        while mark == ",":
            step, position = self._key(position) if closing == "}" else (index, position)
            last_starts.append(position)
            if step in wanted:
                inside[step] = yield from self.value(position, wanted[step])
                end = inside[step].end
            else:
                _, end = _scan(text, position)
            found = self._punctuation(end, "," + closing)
            index, mark, position = index + 1, found[1], found.end()
            self._members += 1
            if self._members % _MEMBERS_AT_ONCE == 0:
                yield
                if closing == "]" and not from_end and index > max(indexes, default=0):
                    # No later element is wanted, and the scanner is ten times as fast as this loop.
                    return Span(start, _scan(text, start)[1], inside)
        for step in from_end:
            if -step <= index:
                yield  # the element is read a second time
                inside[step] = yield from self.value(last_starts[step], wanted[step])
        return Span(start, found.end(1), inside)

    def _key(self, start: int) -> tuple[str | int, int]:
        """Returns the key at `start`, and where its value begins."""
        key, end = _scan(self._text, start)
        if not isinstance(key, str):
            raise ValueError("a key is not a string")  # noqa: TRY004 - the text is at fault, and not a caller
        return key, self._punctuation(end, ":").end()

    def _punctuation(self, position: int, expected: str) -> re.Match[str]:
        found = _PUNCTUATION.match(self._text, position)
        if found is None or found[1] not in expected:
            raise ValueError(f"expected one of {expected}")
        return found


def _after_space(text: str, position: int) -> int:
    return found.end() if (found := _SPACE.match(text, position)) else position
