"""Lightweight stubs of the commands, which let shell completion run without importing the real commands.

`make generate` writes completion_stubs.jsonl from the real commands, with one line per command and one per parameter.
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
    """Reads completion_stubs.jsonl and returns the stubs of the top-level commands, by name."""
    by_path: dict[str, click.Command] = {"": (root := click.Group())}
    for line in map(json.loads, FILE.read_text(encoding="utf-8").splitlines()):
        path = line["command"]
        if "summary" not in line:
            by_path[path].params.append(_build_parameter(line))
            continue
        parent_path, _, name = path.rpartition(" ")
        command_class = click.Group if line.get("group") else click.Command
        by_path[path] = command_class(name, params=[config_option()], short_help=line["summary"])
        if isinstance(group := by_path[parent_path], click.Group):
            group.add_command(by_path[path])
    return root.commands


def _build_parameter(line: Line) -> click.Parameter:
    parameter_type = click.Choice(line["choices"]) if "choices" in line else click.Path() if line.get("path") else None
    common_kwargs: dict[str, Any] = {
        "type": parameter_type,
        "shell_complete": NameCompleter(tuple(line["names"])) if "names" in line else None,
    }
    if "flags" not in line:
        return click.Argument([line["name"]], nargs=-1 if line.get("many") else 1, required=False, **common_kwargs)
    return click.Option(
        [line["name"], *line["flags"]],
        is_flag=line.get("switch", False),
        multiple=line.get("many", False),
        help=line.get("help"),
        **common_kwargs,
    )
