"""The page docs/reference/cli.md, which `make generate` writes from the parser."""

from collections.abc import Iterator

import click

from relay.cli import main
from tests.support.pages import ROOT

PAGE = ROOT / "docs/reference/cli.md"

# The width of click's help on a wide terminal, given main's max_content_width.
_WIDTH = 98

_INTRODUCTION = """\
# Command line

This page is generated from the parser by `make generate`.

Results go to standard output, errors to standard error. `--json` prints one JSON object per line, with durations in
seconds. Output is coloured only on a terminal, and only if `NO_COLOR` is not set.
[Commands on several databases](../deploy/several-databases.md#commands) says which commands need `--database`.

## Exit codes

"""

_COMPLETION = """
## Completion

To complete commands, options and the names of configured destinations and named databases, add one of these lines:

```sh
eval "$(_RELAY_COMPLETE=bash_source relay)"           # in ~/.bashrc
eval "$(_RELAY_COMPLETE=zsh_source relay)"            # in ~/.zshrc
_RELAY_COMPLETE=fish_source relay | source            # in ~/.config/fish/completions/relay.fish
```
"""


def manual() -> str:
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
