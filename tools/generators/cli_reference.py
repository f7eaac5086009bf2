"""Generates docs/reference/cli.md from the CLI's help text, as part of `make generate`."""

from collections.abc import Iterator

import click

from relay.cli import main
from tests.support.markdown import ROOT

PAGE = ROOT / "docs/reference/cli.md"

# The width of click's help on a wide terminal, given main's max_content_width.
_WIDTH = 98

_INTRODUCTION = """\
# CLI reference

This page lists the commands, options and exit codes of the `relay` command line tool. It is generated from the `--help`
text by `make generate`.

Commands print results to standard output and errors to standard error. With `--json`, they print one JSON object per
line, with durations in seconds. Output is colored only on a terminal; set `NO_COLOR` to disable color. If you configure
[multiple databases](../deploy/several-databases.md#commands), some commands require `--database`.

## Exit codes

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
    pages = [f"## `{path}`\n\n```text\n{text}\n```\n" for path, text in _pages(main.main, None, "relay")]
    return _INTRODUCTION + exit_codes + "\n" + _COMPLETION + "\n" + "\n".join(pages)


def _pages(command: click.Command, above: click.Context | None, name: str) -> Iterator[tuple[str, str]]:
    context = click.Context(command, above, name, **{**command.context_settings, "terminal_width": _WIDTH})
    yield context.command_path, command.get_help(context)
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            if (below := command.get_command(context, each)) is not None:
                yield from _pages(below, context, each)
