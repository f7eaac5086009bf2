"""Finds characters in a YAML text that look like a space or like nothing, and that YAML does not read as a space.

They come from web pages, chats and keyboards with Option+Space. The errors that they cause are about other things, and
often about other lines.
"""

import re
import unicodedata
from collections.abc import Iterator

from relay.config.yaml_parser import LINE_BREAK

# In quotes and comments they are harmless. A comment begins only after an ordinary space.
_QUOTED_OR_COMMENT = re.compile(r"""(?<![^\s,\[{:])("(\\.|[^"\\])*+"|'[^']*+')|(?<![^ \t])#.*""")
# YAML 1.1 ends a line at these, even in a comment.
_SEPARATORS = "\x85\u2028\u2029"


def find_invisible_characters(text: str) -> Iterator[tuple[int, str]]:
    """Yield the number of each line that has such a character, and a sentence about the first one."""
    for number, line in enumerate(LINE_BREAK.split(text), 1):
        if line.isascii():
            continue
        syntax = _QUOTED_OR_COMMENT.sub(lambda found: " " * len(found[0]), line)
        for column, (character, in_syntax) in enumerate(zip(line, syntax, strict=True), 1):
            if character in _SEPARATORS or not (in_syntax.isascii() or in_syntax.isprintable()):
                yield number, _sentence(character, column)
                break


def _sentence(character: str, column: int) -> str:
    name = unicodedata.name(character, "invisible character").lower()
    is_space = unicodedata.category(character) == "Zs"
    remedy = "type an ordinary space instead" if is_space else "delete it"
    return f"{name} (U+{ord(character):04X}) in column {column}; {remedy}, or put text that needs it in quotes"
