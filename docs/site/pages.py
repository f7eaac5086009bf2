"""Hooks of MkDocs: the site has the pages of the repository at their own paths, and the files that they link to."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[2]
PATTERNS = ("*.md", "docs/**/*.md", "docs/images/*", "schema/*.md", "schema/*.sql", "charts/*/*.md",
            "charts/*/rules/*", "tests/*.md", "charts/*/dashboards/*", "relay/engine/__init__.py",
            "examples/*.py")  # fmt: skip
# The search treats each query word as a prefix and skips its own stop word filter, so "not" would match
# "notifications". Treating these words as separators removes them from queries as well as from the index. "relay" is
# a prefix of every metric and alert name, so those lists would be the top results of any query that contains it.
STOP_WORDS = ("a", "an", "and", "are", "as", "at", "be", "being", "by", "can", "do", "does", "for", "from", "how", "i",
              "if", "in", "is", "it", "my", "no", "not", "of", "on", "or", "relay", "the", "to", "what",
              "with")  # fmt: skip
# Contributor and design pages rank last, except for the pages that help readers evaluate the relay.
INTERNALS = ("docs/design/", "tests/", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs/development.md")
EVALUATION = ("docs/design/compare.md", "docs/design/performance.md")
# Background material ranks below the guides.
BACKGROUND = ("CHANGELOG.md",)
# The language and framework examples have nearly identical titles, and would fill the results for "send" or "webhook".
EXAMPLES = ("asyncpg", "django", "express", "fastapi", "flask", "go", "java", "node", "php", "psql", "psycopg", "rails",
            "ruby", "spring", "sqlalchemy")  # fmt: skip
# These are full guides, although they share their file names with examples.
GUIDES = ("docs/produce/django.md", "docs/produce/rails.md")
# The style sheet, and the dashboard's logo.
THEME_FILES = ("docs/site/site.css", "relay/web/admin/static/icon.svg")
# A warning in GitHub's alert syntax, which Python-Markdown would render as a plain quotation.
WARNING = re.compile(r"^> \[!WARNING\]\n((?:>.*\n?)+)", re.MULTILINE)


@event_priority(100)  # the plugin `search` copies its settings in its own on_config
def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Expands each folder in the navigation to its unlisted pages, and adds the stop words to the search."""
    entries = config.nav or []
    config.nav = _expand(entries, set(_named(entries)))
    if not config.repo_url:  # only the release workflow knows the repository's address
        config.edit_uri = None
    words = "|".join(f"{word}|{word.title()}|{word.upper()}" for word in STOP_WORDS)
    config.plugins["material/search"].config["separator"] += rf"|\b(?:{words})\b"
    return config


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Turns warnings into callouts. Also sets search weights, because GitHub would display them as front matter."""
    path = page.file.src_uri
    if path.startswith(INTERNALS) and path not in EVALUATION:
        page.meta["search"] = {"boost": 0.01}
    elif (page.file.name in EXAMPLES and path not in GUIDES) or path in BACKGROUND:
        page.meta["search"] = {"boost": 0.5}
    return WARNING.sub(lambda found: "!!! warning\n" + re.sub(r"(?m)^> ?", "    ", found[1]), markdown)


@event_priority(-100)  # the plugin `search` must have written its index
def on_post_build(config: MkDocsConfig) -> None:
    """Halves the search weight of page titles, which would otherwise outrank a section that matches the whole query."""
    file = Path(config.site_dir, "search/search_index.json")
    index = json.loads(file.read_text(encoding="utf-8"))
    for entry in index["docs"]:
        if "#" not in entry["location"]:
            entry["boost"] = entry.get("boost", 1) / 2
    file.write_text(json.dumps(index, separators=(",", ":")), encoding="utf-8")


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


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replaces the files of `docs_dir`, and keeps those of the theme."""
    of_theme = [file for file in files if file.src_dir != config.docs_dir]
    found = sorted({path.relative_to(ROOT).as_posix() for pattern in PATTERNS for path in ROOT.glob(pattern)})
    ours = [File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in (*found, *THEME_FILES)]
    # MkDocs and GitHub Pages both omit hidden directories, so this page is published at the top level.
    security = File(".github/SECURITY.md", str(ROOT), config.site_dir, config.use_directory_urls)
    security.dest_uri, security.inclusion = "SECURITY/index.html", InclusionLevel.INCLUDED
    return Files([*of_theme, *ours, security])
