"""Lists all `relay` commands by their full names."""

import click


def commands(group: click.Group, above: str = "relay") -> dict[str, click.Command]:
    found: dict[str, click.Command] = {}
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            found |= commands(command, f"{above} {name}")
        else:
            found[f"{above} {name}"] = command
    return found
