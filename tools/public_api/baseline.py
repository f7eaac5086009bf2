"""Reads, extends and checks the baseline of public interfaces in tests/release/upgrade/surfaces.txt.

Each entry is one line: the name of an interface, optionally followed by facts about it, each after `: `. An entry
implies its prefixes, so `a: b: c` implies `a: b`.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.support.git import git
from tests.support.repository import ROOT

FILE = ROOT / "tests/release/upgrade/surfaces.txt"

_NOW, _WHY = "    now: ", "    why: "


@dataclass(frozen=True)
class Recorded:
    """The public interfaces of all releases. `replaced` maps an entry to its replacement in a later release."""

    entries: list[str]
    replaced: dict[str, str]

    def missing(self, today: Iterable[str]) -> list[str]:
        """Returns the recorded entries that are missing from `today`, the entries of the current code."""
        kept = implied(today)
        return [wanted for entry in self.entries if (wanted := self.replaced.get(entry, entry)) not in kept]


def read(file: Path = FILE) -> Recorded:
    """Reads the baseline. Raises ValueError for a `now:` line without a `why:` line."""
    entries, replaced = [], {}
    lines = (line for line in file.read_text("utf-8").splitlines() if line and not line.startswith("#"))
    for line in lines:
        if not line.startswith(_NOW):
            entries.append(line)
        elif next(lines, "").startswith(_WHY):
            replaced[entries[-1]] = line.removeprefix(_NOW)
        else:
            raise ValueError(f"{file.name}: the replacement of {entries[-1]!r} has no reason; add a line `why:`")
    return Recorded(entries, replaced)


def add(found: set[str], file: Path = FILE) -> int:
    """Adds the entries that no recorded or new entry implies, keeping the file sorted. Returns the number added."""
    new = found - implied(read(file).entries) - {beginning for entry in found for beginning in _beginnings(entry)}
    text = file.read_text("utf-8")
    header = re.findall(r"^#.*\n", text, re.MULTILINE)
    # Keep each entry together with its indented `now:` and `why:` lines while sorting.
    entries = [*re.findall(r"^[^#\s].*(?:\n .*)*", text, re.MULTILINE), *new]
    file.write_text("".join(header) + "".join(f"{each}\n" for each in sorted(entries)), "utf-8")
    return len(new)


def find_removed(file: Path, since: str) -> list[str]:
    """Returns the lines that a commit after `since` added to `file` and that are now gone, ignoring comments."""
    options = ("--full-history", "--diff-merges=separate", "--patch", "--no-renames", "--no-color", "--format=")
    # A shallow checkout lacks `since`, so git fails there instead of returning an incomplete history.
    patches = git(file.parent, "log", *options, f"{since}..HEAD", "--", file.name).decode()
    ever = re.findall(r"^\+([^+#\n].*)", patches, re.MULTILINE)
    return sorted(set(ever) - set(file.read_text("utf-8").splitlines()))


def find_uncovered(found: set[str]) -> list[str]:
    """Returns the `--json` commands and API routes with no JSON keys in `found`, which means no scenario calls them."""
    visited = {entry.split(": ")[0].removeprefix("json ") for entry in found if entry.startswith("json ")}
    text = "\n".join(found)
    names = {
        *re.findall(r"^command (.*) --json: ", text, re.MULTILINE),
        *re.findall(r"^route (\w+ /v[^:\s]*)", text, re.MULTILINE),
    }
    patterns = {name: re.sub(r"\{\w+\}", r"\\w+", name) + r"($|[ ?])" for name in names}
    return sorted(name for name, pattern in patterns.items() if not any(re.match(pattern, each) for each in visited))


def implied(entries: Iterable[str]) -> set[str]:
    """Returns the entries and all their prefixes."""
    return {each for entry in entries for each in (entry, *_beginnings(entry))}


def _beginnings(entry: str) -> list[str]:
    parts = entry.split(": ")
    return [": ".join(parts[:count]) for count in range(1, len(parts))]
