"""How counts and foreign text appear in messages."""

import json
import re
from collections.abc import Mapping

# JSON text has the controls below a space only as white space between its values.
_DELETE_OR_NOT_ASCII = re.compile(r"[^\x00-\x7e]+")


def counted(number: int, noun: str, plural: str = "", *, cap: int | None = None) -> str:
    """Returns `1 job`, `2,000 jobs`, or `200+ jobs` for a count that stopped at a cap of 200.

    `plural` is for nouns that do not take an s.
    """
    more = "+" if cap is not None and number >= cap else ""
    return f"{number:,}{more} {noun if number == 1 and not more else plural or f'{noun}s'}"


def by_name(counts: Mapping[str, int]) -> str:
    """Returns counts as `billing 2, search 1`."""
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))


def escaped(text: str) -> str:
    """Returns foreign text as one line, without characters that a terminal would interpret."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def printable_json(text: str) -> str:
    """Returns JSON text of the same value, with \\uXXXX for each character that a terminal would interpret or hide."""
    if (text.isascii() and "\x7f" not in text) or text.isprintable():
        return text
    return _DELETE_OR_NOT_ASCII.sub(_json_escaped, text)


def _json_escaped(found: re.Match[str]) -> str:
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in found[0])
