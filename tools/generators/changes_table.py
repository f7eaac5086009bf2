"""Generates the table in docs/operate/dashboard.md of the operations available in the CLI, API and dashboard.

A command counts as an operation if it has the --by option, which means that it is recorded in the audit log. Its routes
are the paths that end with the command's last word. `make generate` writes the table.
"""

import re
from collections.abc import Iterator
from typing import Any

import click

from relay.cli.main import main
from relay.web.admin.openapi import document
from tests.support.markdown import ROOT
from tests.support.web.routes import FORMS, PAGES, is_for_endpoints

PAGE = ROOT / "docs/operate/dashboard.md"
_TABLE = re.compile(r"(<!-- table: surfaces -->\n).*?\n(?=\n)", re.DOTALL)


def changes(command: click.Command = main, name: str = "relay") -> Iterator[tuple[str, click.Command]]:
    """Yields every command that changes the outbox, except the endpoint commands, which are documented separately."""
    if name == "relay endpoint":
        return
    if any(each.name == "by" for each in command.params):
        yield name, command
    if isinstance(command, click.Group):
        for word, each in command.commands.items():
            yield from changes(each, f"{name} {word}")


def table_rows() -> list[tuple[str, str, str, str]]:
    """Returns (command, API routes, dashboard routes, "yes" if it has a dry run) rows. Missing features are empty."""
    paths = document()["paths"]
    api = {path: item["post"] for path, item in paths.items() if "post" in item and not is_for_endpoints(path)}
    pages = [each.path for each in FORMS]
    return [
        (f"`{name}`", _same(name, api), _same(name, pages), _dry_run(name, command, api)) for name, command in changes()
    ]


def table() -> str:
    """Returns the table in Markdown."""
    head = "| Command | API: `POST /admin/api…` | Dashboard | Dry run |\n|---|---|---|---|\n"
    return head + "\n".join(f"| {' | '.join(row)} |" for row in table_rows())


def _paths(name: str, among: Any) -> list[str]:
    word = name.rsplit(" ", 1)[1]
    return [path for path in among if path.rsplit("/", 1)[1] in {word, f"{word}s"}]


def _same(name: str, among: Any) -> str:
    return ", ".join(f"`{path}`" for path in _paths(name, among))


def _dry_run(name: str, command: click.Command, api: dict[str, Any]) -> str:
    """Returns `yes` if the command, each of its routes and each of its forms have a dry run and take a reason."""
    options = {each.name for each in command.params}
    bodies = [str(api[path]["requestBody"]) for path in _paths(name, api)]
    previews = {each.path.removesuffix("/new") for each in PAGES if each.changes}
    everywhere = (
        {"dry_run", "why"} <= options
        and all("dry_run" in body and "why" in body for body in bodies)
        and previews.issuperset(_paths(name, [each.path for each in FORMS]))
    )
    return "yes" if everywhere else ""


def render_page() -> str:
    """Returns the page with the current table."""
    page, found = _TABLE.subn(lambda mark: f"{mark[1]}{table()}\n", PAGE.read_text())
    assert found == 1
    return page
