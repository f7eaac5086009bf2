"""Reads, writes and checks the baseline of public interfaces in tests/release/upgrade/surfaces.txt.

Each entry is one line: the name of an interface, optionally followed by facts about it, each after `: `. An entry
implies its prefixes, so `a: b: c` implies `a: b`.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from tests.support.repository import ROOT

FILE = ROOT / "tests/release/upgrade/surfaces.txt"

_HEADER = "# The documented public interfaces. `make generate ONLY=surfaces` rewrites this file.\n"


def read(file: Path = FILE) -> list[str]:
    """Returns the recorded entries."""
    return [line for line in file.read_text("utf-8").splitlines() if not line.startswith("#")]


def write(entries: set[str], file: Path = FILE) -> None:
    """Replaces the baseline with the entries, sorted and without those that another entry implies."""
    longest = entries - {beginning for entry in entries for beginning in _beginnings(entry)}
    file.write_text(_HEADER + "".join(f"{entry}\n" for entry in sorted(longest)), "utf-8")


def find_missing(recorded: Iterable[str], found: Iterable[str]) -> list[str]:
    """Returns the recorded entries that `found` neither contains nor implies."""
    present = {each for entry in found for each in (entry, *_beginnings(entry))}
    return [entry for entry in recorded if entry not in present]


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


def _beginnings(entry: str) -> list[str]:
    parts = entry.split(": ")
    return [": ".join(parts[:count]) for count in range(1, len(parts))]
