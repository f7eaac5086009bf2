"""The recorded lists, tests/release/upgrade/*.txt: reads and writes them, and compares them with today's surfaces.

An entry is one line. It names a thing, and may add facts about it, each after `: `. So `a: b: c` implies `a: b`.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).parents[1]

_NOW, _WHY = "    now: ", "    why: "
_HEADER = """\
# The surfaces of the release {name}, recorded from it by `make surfaces`. Every later version must have them all.
# No entry is ever removed or edited. If a later release has another value for an entry, two indented lines below the
# entry give that value (`now:`) and the reason (`why:`).
"""


@dataclass(frozen=True)
class Release:
    """The list of one release. `replaced` has, for some of its entries, the entry that a later release has instead."""

    name: str
    entries: list[str]
    replaced: dict[str, str]

    def missing(self, today: Iterable[str]) -> list[str]:
        """Returns the entries that `today` lacks."""
        kept = implied(today)
        return [wanted for entry in self.entries if (wanted := self.replaced.get(entry, entry)) not in kept]


def releases() -> list[Release]:
    """Returns all recorded lists."""
    return [read(file) for file in sorted(FOLDER.glob("*.txt"))]


def read(file: Path) -> Release:
    """Reads a list. Raises ValueError for a `now:` without a `why:`."""
    entries, replaced = [], {}
    lines = (line for line in file.read_text("utf-8").splitlines() if line and not line.startswith("#"))
    for line in lines:
        if not line.startswith(_NOW):
            entries.append(line)
        elif next(lines, "").startswith(_WHY):
            replaced[entries[-1]] = line.removeprefix(_NOW)
        else:
            raise ValueError(f"{file.name}: the replacement of {entries[-1]!r} has no reason; add a line `why:`")
    return Release(file.stem, entries, replaced)


def write(file: Path, found: set[str]) -> None:
    """Writes a sorted list, without the entries that others imply."""
    shorter = {beginning for entry in found for beginning in _beginnings(entry)}
    lines = "".join(f"{entry}\n" for entry in sorted(found - shorter))
    file.write_text(_HEADER.format(name=file.stem) + lines, "utf-8")


def unvisited(found: set[str]) -> list[str]:
    """Returns the commands with `--json` and the routes of which `found` has no key: nothing has called them."""
    visited = {entry.split(": ")[0].removeprefix("json ") for entry in found if entry.startswith("json ")}
    text = "\n".join(found)
    names = {
        *re.findall(r"^command (.*) --json: ", text, re.MULTILINE),
        *re.findall(r"^route (\w+ /v[^:\s]*)", text, re.MULTILINE),
    }
    patterns = {name: re.sub(r"\{\w+\}", r"\\w+", name) + r"($|[ ?])" for name in names}
    return sorted(name for name, pattern in patterns.items() if not any(re.match(pattern, each) for each in visited))


def implied(entries: Iterable[str]) -> set[str]:
    """Returns the entries, and all that they contain."""
    return {each for entry in entries for each in (entry, *_beginnings(entry))}


def _beginnings(entry: str) -> list[str]:
    parts = entry.split(": ")
    return [": ".join(parts[:count]) for count in range(1, len(parts))]
