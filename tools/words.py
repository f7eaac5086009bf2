"""Prints the manual's three totals of words, and fails if one is above its limit (`make lint`).

Words are counted as by `wc -w`, with code and tables. Generated pages do not count.
"""

import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.support.pages import ROOT

#: The pages that every user reads, in their order.
SHORT_PATH = (
    "README.md",
    "docs/getting-started.md",
    "docs/concepts.md",
    "docs/produce/README.md",
    "docs/receive/README.md",
    "docs/deploy/small.md",
    "docs/operate/README.md",
)
GENERATED = tuple(f"docs/reference/{name}.md" for name in ("cli", "configuration", "log", "metrics"))
# charts/relay/README.md is generated.
OUTSIDE = ("*.md", ".github/*.md", "schema/*.md", "tests/*.md", "producers/*/*.md", "receivers/*/*.md")


@dataclass(frozen=True)
class Total:
    """A group of pages: its limit, and the words of each page."""

    name: str
    limit: int
    pages: dict[str, int]

    @property
    def words(self) -> int:
        """The words of all its pages."""
        return sum(self.pages.values())


def totals(root: Path) -> list[Total]:
    """Counts the pages of the checkout in `root`."""

    def count(patterns: Iterable[str]) -> dict[str, int]:
        files = {file.relative_to(root).as_posix(): file for pattern in patterns for file in root.glob(pattern)}
        return {name: len(file.read_bytes().split()) for name, file in files.items() if name not in GENERATED}

    return [
        Total("the short path", 5_700, count(SHORT_PATH)),
        Total("docs/", 87_500, count(["docs/**/*.md"])),
        Total("the pages outside docs/", 15_500, count(OUTSIDE)),
    ]


def main(root: Path = ROOT) -> int:
    """Prints each total, and returns the exit code."""
    found = totals(root)
    for total in found:
        print(f"{total.name}: {total.words:,} of {total.limit:,} words")
    too_long = [total for total in found if total.words > total.limit]
    for total in too_long:
        longest = sorted(total.pages.items(), key=lambda page: -page[1])[:3]
        print(
            f"{total.words - total.limit:,} words too many in {total.name}; "
            f"the longest pages are {', '.join(f'{name} ({words:,})' for name, words in longest)}.\n"
            "Give each fact one home, and link to it; do not compress sentences. "
            "A new feature may raise the limit in tools/words.py by the words of its own page.",
            file=sys.stderr,
        )
    return 1 if too_long else 0


if __name__ == "__main__":
    sys.exit(main())
