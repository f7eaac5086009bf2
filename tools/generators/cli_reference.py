"""Generates docs/reference/cli.md from the CLI's help text, as part of `make generate`."""

import copy
from collections import Counter
from collections.abc import Iterator

import click

from relay.cli import main
from tests.support.markdown import ROOT

PAGE = ROOT / "docs/reference/cli.md"

# The width of click's help on a wide terminal, given main's max_content_width.
_WIDTH = 98

# Many commands share these options, so the page describes them once.
_COMMON = ("--database", "--json", "--by", "--why", "--dry-run", "--yes", "--destination", "--topic", "--entity",
           "--tenant", "--error", "--exact-error", "--rate", "--user", "--since")  # fmt: skip

#: An option's usage, such as `--why TEXT`, and its description.
HelpRecord = tuple[str, str]

_INTRODUCTION = """\
# CLI reference

This page lists the commands, options and exit codes of the `relay` command line tool. It is generated from the `--help`
text by `make generate`.

Commands print results to standard output and errors to standard error. With `--json`, they print one JSON object per
line, with durations in seconds. Output is colored only on a terminal; set `NO_COLOR` to disable color. If you configure
[multiple databases](../deploy/several-databases.md#commands), some commands require `--database`.

## Exit codes

"""

_COMMON_OPTIONS = """
## Common options

Every command accepts `-h` or `--help`, and `--config`. Each command's section lists which of these options it accepts:

```text
{}```
"""

_COMPLETION = """
## Shell completion

To enable tab completion for commands, options, destinations and named databases, add the line for your shell:

```sh
eval "$(_RELAY_COMPLETE=bash_source relay)"           # in ~/.bashrc
eval "$(_RELAY_COMPLETE=zsh_source relay)"            # in ~/.zshrc
_RELAY_COMPLETE=fish_source relay | source            # in ~/.config/fish/completions/relay.fish
```
"""


def render_cli_reference() -> str:
    """Returns the page for all commands as Markdown."""
    exit_codes = "\n".join(line for line in (main.__doc__ or "").splitlines() if line.startswith("|"))
    context = click.Context(main.main, terminal_width=_WIDTH)
    records = _find_common_options(context)
    formatter = context.make_formatter()
    with formatter.section("Options"):
        formatter.write_dl(records)
    common = _COMMON_OPTIONS.format(formatter.getvalue())
    sections = "\n".join(_render_sections(main.main, None, "relay", records))
    return _INTRODUCTION + exit_codes + "\n" + common + _COMPLETION + "\n" + sections


def _find_common_options(context: click.Context) -> list[HelpRecord]:
    """Returns the usual description of each common option. A command that has its own description keeps it."""
    by_frequency = [record for record, _ in Counter(_list_options(main.main, context)).most_common()]
    return [next(record for record in by_frequency if record[0].split()[0] == name) for name in _COMMON]


def _list_options(command: click.Command, context: click.Context) -> Iterator[HelpRecord]:
    for option in command.params:
        if record := option.get_help_record(context):
            yield record
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            if (subcommand := command.get_command(context, name)) is not None:
                yield from _list_options(subcommand, context)


def _render_sections(
    command: click.Command, parent: click.Context | None, name: str, common_records: list[HelpRecord]
) -> Iterator[str]:
    """Yields the help of `command` and of its subcommands, without the descriptions of the common options."""
    settings = {**command.context_settings, "terminal_width": _WIDTH}
    context = click.Context(command, parent, name, **settings)
    common = [option for option in command.params if option.get_help_record(context) in common_records]
    shortened = copy.copy(command)
    shortened.params = [option for option in command.params if option not in common]
    shortened.add_help_option = False
    if parent and isinstance(shortened, click.Group):
        shortened.commands = {}  # each subcommand's own section follows, and starts with the same summary
    section = f"## `{context.command_path}`\n\n```text\n{shortened.get_help(context)}\n```\n"
    if common:
        section += f"\nCommon options: {', '.join(f'`{option.opts[0]}`' for option in common)}\n"
    yield section
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            if (subcommand := command.get_command(context, each)) is not None:
                yield from _render_sections(subcommand, context, each, common_records)
