"""The `relay` command group, its entry point and its exit codes.

| Code | Meaning                                                                                                  |
|------|----------------------------------------------------------------------------------------------------------|
| 0    | Success.                                                                                                 |
| 1    | `check`, `migrate --check`, `ping`, `endpoint test` or `demo` found a problem, or you declined a prompt. |
| 2    | The command line or configuration is invalid.                                                            |
| 3    | The database is unreachable or denied access to this user.                                               |
| 4    | The database schema is missing or incompatible with this version.                                        |
| 5    | The operation was fully or partly rejected. See standard error for the reason.                           |
| 6    | Writing to standard output failed. The command may still have taken effect.                              |
| 7    | The command failed on some databases, or the database list has an error. See standard error.             |
| 8    | `status --fail-on-findings` found a problem.                                                             |
| 130  | The command was interrupted. Bulk operations print how many jobs they changed.                           |
| 141  | Standard output was closed by its reader (broken pipe).                                                  |
"""

import functools
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

import click

from relay import __version__
from relay.cli import lazy_imports
from relay.cli.commands import CONFIG_HELP, ENTRIES, SECTIONS, LazyCommands
from relay.errors import RelayError, StoppedError
lazy from relay.cli.completion_stubs import load_stubs
lazy from relay.cli.runner import fail
lazy from relay.config import is_color_disabled
lazy from relay.text.typos import is_typo

# --version, --help and shell completion must start quickly, so slow modules are imported only inside functions.


class _MainGroup(click.Group):
    @functools.cached_property
    def _stubs(self) -> Mapping[str, click.Command]:
        return load_stubs()

    def list_commands(self, _context: click.Context) -> list[str]:
        """Returns the command names in the order of `relay --help` rather than alphabetically."""
        return list(self.commands)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        """Imports and returns a command. During shell completion, returns a stub instead, to avoid the import."""
        if name not in ENTRIES:
            return None
        return self._stubs[name] if context.resilient_parsing else self.commands[name]

    def format_commands(self, _context: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes the command list of `relay --help`, grouped under section headings."""
        width = max(map(len, ENTRIES))
        for heading, entries in SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in entries.items()])

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolves a command name. If it is only a subcommand, such as `retry`, suggests `relay job retry`."""
        try:
            return super().resolve_command(context, arguments)
        except click.UsageError as error:
            groups = [name for name, stub in self._stubs.items() if arguments[0] in getattr(stub, "commands", ())]
            if not groups:
                raise
            suggestions = " or ".join(f"`relay {name} {arguments[0]}`" for name in groups)
            raise click.UsageError(f"{error.message} Did you mean {suggestions}?", context) from error


@click.group(
    cls=_MainGroup,
    commands=LazyCommands(),
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(__version__, prog_name="relay")
@click.option(
    "--config",
    "-c",
    type=click.Path(path_type=Path),
    help=CONFIG_HELP,
)
@click.pass_context
def main(context: click.Context, config: Path | None) -> None:
    """A transactional outbox relay for PostgreSQL.

    Delivers your application's events (jobs) to webhooks, with signatures, retries and per-entity ordering.

    To get started, run `relay run --migrate`, which sets up the database and starts a relay process (a replica). Then
    verify the setup with `relay check`.
    """
    context.obj = config
    if is_color_disabled():
        context.color = False


def invoke() -> NoReturn:
    """Runs the command given in `sys.argv` and exits the process with the command's exit code."""
    lazy_imports.enable()
    try:
        sys.exit(main(prog_name="relay", standalone_mode=False))
    except RelayError as error:  # raised if click cannot write its own output, such as --help
        _fail(error)
    except click.ClickException as error:
        if isinstance(error, click.NoSuchOption | click.NoSuchCommand):
            _drop_unlikely_suggestions(error)
        error.show()
        sys.exit(error.exit_code)
    except click.Abort as abort:
        if isinstance(abort.__cause__, KeyboardInterrupt):
            _fail(StoppedError("interrupted"))
        click.echo("Aborted!", err=True)
        sys.exit(1)


def _drop_unlikely_suggestions(error: click.NoSuchOption | click.NoSuchCommand) -> None:
    """Keeps click's suggestions only for typos and abbreviations, so that `unpause` does not suggest `pause`."""
    typed = error.option_name if isinstance(error, click.NoSuchOption) else error.command_name
    if suggestions := error.possibilities:
        suggestions[:] = [name for name in suggestions if is_typo(typed, name) or name.startswith(typed)]


def _fail(error: RelayError) -> NoReturn:
    fail(error)
