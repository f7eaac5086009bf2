"""Commands import only the code that they run, except long-running commands, which import everything at startup."""

import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from relay.cli.commands import ENTRIES
from relay.cli.main import main
from tests.integration.cli.command_tree import commands
from tests.integration.cli.running import SECRETS, Relay
from tests.support.program import environment_with

_RELAY = "from relay.__main__ import main; main()"


def imported(code: str, *arguments: str, **variables: str) -> tuple[set[str], str]:
    """Runs `code` in a new Python process. Returns the modules loaded at exit, and the standard output."""
    script = f"import atexit, sys; atexit.register(lambda: print(*sys.modules, file=sys.stderr)); {code}"
    argv = [sys.executable, "-c", script, *arguments]
    done = subprocess.run(argv, env=environment_with(**variables), capture_output=True, text=True, check=True)
    return set(done.stderr.split()), done.stdout


@pytest.fixture(scope="module")
def baseline_modules() -> set[str]:
    return imported("import click, psycopg")[0]


@pytest.mark.parametrize(
    ("arguments", "typed", "printed"),
    [
        (["--version"], "", "version"),
        (["--help"], "", "disarm-copy"),
        ([], "relay dead redrive --d", "--dry-run"),
        ([], "relay tail --destination b", "billing"),
    ],
    ids=["version", "help", "completion", "completion of a name"],
)
def test_version_help_and_completion_import_fewer_modules_than_click_and_psycopg(
    baseline_modules: set[str], arguments: list[str], typed: str, printed: str, configured: Path
) -> None:
    shell = {"_RELAY_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": "3"} if typed else {}
    modules, output = imported(_RELAY, *arguments, **shell, RELAY_CONFIG=str(configured))
    assert printed in output
    assert len(modules) < len(baseline_modules)
    assert modules.isdisjoint({"psycopg", "pydantic", "asyncio"})


# The limits leave room for about 15% more modules. Libraries are named instead of counted, because their releases vary.
@pytest.mark.parametrize(
    ("command", "max_modules", "needed"),
    [
        ("migrate", 105, set()),
        ("sync", 175, set()),
        ("check", 260, {"httpx"}),
        ("status", 175, set()),
        ("job list", 130, set()),
        ("dead list", 135, set()),
    ],
)
def test_common_command_imports_only_what_it_needs(
    command: str, max_modules: int, needed: set[str], configured: Path, database: str
) -> None:
    variables = {"RELAY_CONFIG": str(configured), "RELAY_DATABASE_DSN": database, **SECRETS}
    modules, _ = imported(_RELAY, *command.split(), **variables)
    own = sorted(name for name in modules if name.startswith("relay."))
    assert len(own) <= max_modules, own
    assert modules & {"httpx", "jinja2", "starlette", "uvicorn", "opentelemetry", "jsonschema"} == needed


@pytest.mark.parametrize("command", [name for name, entry in ENTRIES.items() if entry.is_long_running])
def test_long_running_command_imports_eagerly(command: str) -> None:
    count = "sum('__lazy_modules__' in vars(sys.modules[name]) for name in sys.modules if name.startswith('relay'))"
    _, output = imported(f"atexit.register(lambda: print({count})); {_RELAY}", command, "--help")
    assert output.splitlines()[-1] == "0"


def test_modules_for_applications_leave_the_import_system_alone() -> None:
    state = "(*sys.meta_path, sys.get_lazy_imports(), sys.get_lazy_imports_filter())"
    imported(f"import pytest; before = {state}; import relay.testing, relay.producer; assert before == {state}")


def test_lazy_command_stubs_offer_the_same_completions_as_the_real_commands() -> None:
    real = click.Group("relay", dict(main.commands), context_settings=main.context_settings)
    for path, command in commands(main).items():
        words = path.split()[1:]
        valued = [each.opts[0] for each in command.params if isinstance(each, click.Option) and not each.is_flag]
        choosing = [each.opts[0] for each in command.params if isinstance(each.type, click.Choice)]
        lines = [(words, "-"), ([*words, valued[0], "x"], "-"), *(([*words, each], "") for each in choosing)]
        for typed, begun in lines:
            ours, theirs = (ShellComplete(each, {}, "relay", "").get_completions(typed, begun) for each in (main, real))
            assert [(each.value, each.type) for each in ours] == [(each.value, each.type) for each in theirs], typed


async def test_help_lists_the_common_commands_first(run_relay: Relay) -> None:
    headings = [line for line in (await run_relay("--help")).out.splitlines() if line.endswith(":") and line[0] != " "]
    assert headings[:2] == ["Options:", "Common commands:"]


def test_help_does_not_truncate_command_summaries() -> None:
    for group in (main, *(each for each in main.commands.values() if isinstance(each, click.Group))):
        context = click.Context(group, terminal_width=60, **main.context_settings)
        _usage, *lines = group.get_help(context).partition("Options:")[1:]
        assert not [line for line in "".join(lines).splitlines() if line.endswith("...")]
