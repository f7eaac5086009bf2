"""Hooks of MkDocs: the site has the pages of the repository at their own paths, and the files that they link to."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).parents[2]
PATTERNS = ("*.md", "docs/**/*.md", "docs/images/*", "schema/*.md", "schema/*.sql", "charts/*/*.md",
            "charts/*/rules/*", "tests/*.md", "charts/*/dashboards/*", "relay/engine/__init__.py")  # fmt: skip


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Replaces each folder in the navigation by those of its pages that the navigation does not name."""
    entries = config.nav or []
    config.nav = _expand(entries, set(_named(entries)))
    if not config.repo_url:  # only the release workflow knows the repository's address
        config.edit_uri = None
    return config


def _named(entries: list[Any]) -> Iterator[str]:
    for entry in entries:
        [below] = entry.values() if isinstance(entry, dict) else [entry]
        yield from _named(below) if isinstance(below, list) else [below]


def _expand(entries: list[Any], listed: set[str]) -> list[Any]:
    expanded: list[Any] = []
    for entry in entries:
        if isinstance(entry, dict):
            [(title, below)] = entry.items()
            expanded.append({title: _expand(below, listed) if isinstance(below, list) else below})
        elif entry.endswith("/"):
            expanded += sorted({path.relative_to(ROOT).as_posix() for path in (ROOT / entry).glob("*.md")} - listed)
        else:
            expanded.append(entry)
    return expanded


@event_priority(100)  # the plugin `redirects` must see the pages
def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replaces the files of `docs_dir`, and keeps those of the theme."""
    of_theme = [file for file in files if file.src_dir != config.docs_dir]
    found = sorted({path.relative_to(ROOT).as_posix() for pattern in PATTERNS for path in ROOT.glob(pattern)})
    ours = [File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in found]
    return Files([*of_theme, *ours])
