"""Stand-ins for the commands, with which the shell completes a line without importing them.

`make generate` writes completion_stubs.jsonl from the real commands: a line for each command, and one for each parameter.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from relay.cli.commands import config_option
from relay.cli.name_completion import NameCompleter

FILE = Path(__file__).with_name("completion_stubs.jsonl")

Line = Mapping[str, Any]


def load_stubs() -> Mapping[str, click.Command]:
    """Returns a stand-in for each command."""
    found: dict[str, click.Command] = {"": (top := click.Group())}
    for line in map(json.loads, FILE.read_text(encoding="utf-8").splitlines()):
        path = line["command"]
        if "summary" not in line:
            found[path].params.append(_parameter(line))
            continue
        above, _, name = path.rpartition(" ")
        kind = click.Group if line.get("group") else click.Command
        found[path] = kind(name, params=[config_option()], short_help=line["summary"])
        if isinstance(group := found[above], click.Group):
            group.add_command(found[path])
    return top.commands


def _parameter(line: Line) -> click.Parameter:
    kind = click.Choice(line["choices"]) if "choices" in line else click.Path() if line.get("path") else None
    shared: dict[str, Any] = {
        "type": kind,
        "shell_complete": NameCompleter(tuple(line["names"])) if "names" in line else None,
    }
    if "flags" not in line:
        return click.Argument([line["name"]], nargs=-1 if line.get("many") else 1, required=False, **shared)
    return click.Option(
        [line["name"], *line["flags"]],
        is_flag=line.get("switch", False),
        multiple=line.get("many", False),
        help=line.get("help"),
        **shared,
    )
