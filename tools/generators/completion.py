"""Generates relay/cli/completion_stubs.jsonl from the CLI's commands, as part of `make generate`."""

import json
from collections.abc import Iterator

import click

from relay.cli.main import main


def render_stubs() -> str:
    """Returns the text of completion_stubs.jsonl."""
    lines = (line for name, command in main.commands.items() for line in _lines(name, command))
    return "".join(json.dumps({key: value for key, value in line.items() if value}) + "\n" for line in lines)


def _lines(path: str, command: click.Command) -> Iterator[dict[str, object]]:
    below = command.commands if isinstance(command, click.Group) else {}
    yield {"command": path, "summary": command.short_help, "group": bool(below)}
    for each in command.params:
        option = each if isinstance(each, click.Option) else None
        if option and option.hidden:
            continue
        yield {
            "command": path,
            "name": each.name,
            "flags": option and [*option.opts, *option.secondary_opts],
            "switch": option and option.is_flag,
            "many": each.multiple or each.nargs == -1,
            "choices": isinstance(each.type, click.Choice) and list(each.type.choices),
            "path": isinstance(each.type, click.Path | click.File),
            "names": each._custom_shell_complete and each._custom_shell_complete.key_path,
            "help": option and option.help,
        }
    for name, each in below.items():
        yield from _lines(f"{path} {name}", each)
