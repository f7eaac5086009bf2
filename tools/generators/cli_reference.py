"""Generates docs/reference/cli.md from the CLI's help text, as part of `make generate`."""

import copy
from collections.abc import Iterator

import click

from relay.cli import main, options
from tests.support.markdown import ROOT

PAGE = ROOT / "docs/reference/cli.md"

# The width of click's help on a wide terminal, given main's max_content_width.
_WIDTH = 98

# Most commands share these options, so the page describes them once.
_COMMON = click.command(add_help_option=False)(
    options.add_options(options.database_option, options.json_option, options.by_option, options.why_option)(
        lambda: None
    )
)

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

Every command accepts `-h` or `--help`, and `--config`. Most commands also accept some of the following options:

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
    context = click.Context(_COMMON, terminal_width=_WIDTH)
    formatter = context.make_formatter()
    _COMMON.format_options(context, formatter)
    common = _COMMON_OPTIONS.format(formatter.getvalue())
    sections = "\n".join(_render_sections(main.main, None, "relay"))
    return _INTRODUCTION + exit_codes + "\n" + common + _COMPLETION + "\n" + sections


def _render_sections(command: click.Command, parent: click.Context | None, name: str) -> Iterator[str]:
    """Yields the help of `command` and of its subcommands, without the descriptions of the common options."""
    settings = {**command.context_settings, "terminal_width": _WIDTH}
    context = click.Context(command, parent, name, **settings)
    common_records = [option.get_help_record(context) for option in _COMMON.params]
    common = [option for option in command.params if option.get_help_record(context) in common_records]
    shortened = copy.copy(command)
    shortened.params = [option for option in command.params if option not in common]
    shortened.add_help_option = False
    section = f"## `{context.command_path}`\n\n```text\n{shortened.get_help(context)}\n```\n"
    if common:
        section += f"\nCommon options: {', '.join(f'`{option.opts[0]}`' for option in common)}\n"
    yield section
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            if (subcommand := command.get_command(context, each)) is not None:
                yield from _render_sections(subcommand, context, each)
