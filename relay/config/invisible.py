"""Finds invisible characters and Unicode spaces in YAML text, which YAML does not treat as whitespace.

They typically come from text copied from a web page or chat, or from Option+Space on macOS. The errors that they cause
are misleading, and often point to the wrong line.
"""

import re
import unicodedata
from collections.abc import Iterator

from relay.config.yaml_parser import LINE_BREAK

# Matches quoted strings and comments, where invisible characters are harmless. A "#" starts a comment only at the start
# of a line or after an ASCII space or tab.
_QUOTED_OR_COMMENT = re.compile(r"""(?<![^\s,\[{:])("(\\.|[^"\\])*+"|'[^']*+')|(?<![^ \t])#.*""")
# YAML 1.1 treats these characters as line breaks, even inside a comment.
_UNICODE_LINE_BREAKS = "\x85\u2028\u2029"


def find_invisible_characters(text: str) -> Iterator[tuple[int, str]]:
    """Yields (line number, message) for the first invisible character or Unicode space on each affected line."""
    for number, line in enumerate(LINE_BREAK.split(text), 1):
        if line.isascii():
            continue
        syntax = _QUOTED_OR_COMMENT.sub(lambda match: " " * len(match[0]), line)
        for column, (character, in_syntax) in enumerate(zip(line, syntax, strict=True), 1):
            if character in _UNICODE_LINE_BREAKS or not (in_syntax.isascii() or in_syntax.isprintable()):
                yield number, _format_message(character, column)
                break


def _format_message(character: str, column: int) -> str:
    name = unicodedata.name(character, "invisible character").lower()
    is_space = unicodedata.category(character) == "Zs"
    remedy = "type an ordinary space instead" if is_space else "delete it"
    return f"{name} (U+{ord(character):04X}) in column {column}; {remedy}, or put text that needs it in quotes"
