"""Helpers that extract code blocks, inline code and tables from the repository's Markdown pages."""

import re
from collections.abc import Iterator
from pathlib import Path

from tests.support.git import git
from tests.support.repository import ROOT

_PATTERNS = ("*.md", "docs/**/*.md", "schema/*.md", "tests/*.md", ".github/SECURITY.md")
PAGES = sorted(page for each in _PATTERNS for page in ROOT.glob(each))

_SNIPPET = r"<!-- test: {} -->\n```\w+\n(.*?)^```$"
_BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_INLINE = re.compile(r"`([^`\n]+)`")


def text(page: str) -> str:
    """Returns a page's text. `page` is relative to the repository root."""
    return (ROOT / page).read_text()


def snippet(page: str, name: str) -> str:
    """Returns the code block that follows the HTML comment `test: NAME` on a page."""
    found = re.findall(_SNIPPET.format(name), text(page), re.DOTALL | re.MULTILINE)
    assert len(found) == 1, f"{page} has {len(found)} blocks marked with <!-- test: {name} -->"
    return str(found[0])


def blocks(page: str, language: str) -> list[str]:
    """Returns all code blocks of a page that are in the given language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", text(page), re.DOTALL | re.MULTILINE)


def prose(markdown: str) -> str:
    """Returns Markdown text with its code blocks removed."""
    return _BLOCK.sub("", markdown)


def inline_code(markdown: str) -> list[str]:
    """Returns the inline code spans outside code blocks."""
    return _INLINE.findall(prose(markdown))


def table(page: str, first: str) -> list[list[str]]:
    """Returns the body rows, as raw Markdown cells, of the table whose first header cell is `first`."""
    found: list[list[str]] = []
    rows = iter(text(page).splitlines())
    for row in rows:
        if row.lower().startswith(f"| {first.lower()} |"):
            next(rows)
            found = [_cells(each) for each in _while_table(rows)]
            break
    assert found, f"{page} has no table that begins with {first}"
    return found


def _while_table(rows: Iterator[str]) -> Iterator[str]:
    for row in rows:
        if not row.startswith("|"):
            return
        yield row


def _cells(row: str) -> list[str]:
    return [cell.strip() for cell in row.strip("|").split("|")]


def tracked_files() -> list[Path]:
    """Returns the files that git tracks."""
    return [ROOT / name for name in git(ROOT, "ls-files", "-z").decode().split("\0") if name]
