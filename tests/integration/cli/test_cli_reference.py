"""The CLI reference in docs/reference/cli.md, and shell completion."""

import re
from pathlib import Path

import click
import pytest

from relay.cli import main
from tests.integration.cli.command_tree import commands
from tests.integration.cli.running import CONFIGURATION, Relay
from tests.support.markdown import inline_code, table
from tools.generators.cli_reference import PAGE, render_cli_reference


def test_cli_reference_is_up_to_date() -> None:
    committed = PAGE.read_text(encoding="utf-8")
    assert committed == render_cli_reference(), "docs/reference/cli.md is out of date: run `make generate`"


def test_commands_have_examples_and_options_have_help_texts() -> None:
    for path, command in commands(main.main).items():
        example = re.search(r"Example: (.*)", command.help or "")
        assert example, path
        assert path.split()[-1] in example[1]
        for option in command.params:
            assert isinstance(option, click.Argument) or option.help, f"{path} {option.name}"


def test_exactly_the_commands_in_the_table_for_sending_a_job_again_link_to_it() -> None:
    listed = {
        re.sub(r" (--|[A-Z]).*", "", code)
        for row in table("docs/operate/README.md", "Situation")
        for code in inline_code(row[1])
        if code.startswith("relay ")
    }
    linked = {
        path
        for path, command in (commands(main.main) | {"relay replay": main.main.commands["replay"]}).items()
        # A command caches its help option, so the context needs the real settings.
        if "docs/operate/README.md#send-a-job-again"
        in command.get_help(click.Context(command, **main.main.context_settings))
    }
    assert linked == listed


async def test_cli_reference_contains_the_help_text(run_relay: Relay) -> None:
    result = await run_relay("job", "show", "-h", COLUMNS="120")
    assert result.code == 0
    assert result.out.partition("Options:")[0].strip() in PAGE.read_text(encoding="utf-8")


def test_cli_reference_lists_every_option_in_its_commands_section() -> None:
    sections = dict(
        re.findall(r"^## `(.+?)`\n(.*?)(?=^## |\Z)", PAGE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    )
    for path, command in commands(main.main).items():
        listed = re.findall(r"^  (?:-\w, )?(--[\w-]+)", sections[path], re.MULTILINE)
        listed += re.findall(r"--[\w-]+", sections[path].partition("Common options:")[2])
        options = [option for option in command.params if isinstance(option, click.Option) and not option.hidden]
        assert {max(option.opts, key=len) for option in options} <= set(listed), path


async def complete(run_relay: Relay, configured: Path, *typed: str, **variables: str) -> list[str]:
    """Returns bash's completions of the last word in `typed`."""
    words = " ".join(("relay", "--config", str(configured), *typed))
    result = await run_relay(
        _RELAY_COMPLETE="bash_complete", COMP_WORDS=words, COMP_CWORD=str(len(words.split(" ")) - 1),
        RELAY_DATABASE_DSN="postgresql:///app", **variables,
    )  # fmt: skip
    assert result.err == ""
    return [line.removeprefix("plain,") for line in result.out.splitlines() if line]


async def test_shell_completion_offers_the_configured_destinations(run_relay: Relay, configured: Path) -> None:
    assert await complete(run_relay, configured, "ping", "") == ["billing", "search"]
    assert await complete(run_relay, configured, "pause", "se") == ["search"]


@pytest.mark.parametrize(
    "text",
    [
        '{\n\t"destinations": {\n\t\t"billing": {"url": "https://billing.example/"}\n\t}\n}',
        "destinations:\n  billing: {url: 'https://billing.example/', egress: [::1]}",
        "destinations:\n  <<: {billing: {url: 'https://billing.example/'}}",
        "destinations:\n\t# ours\n  billing: {url: 'https://billing.example/'}",
    ],
    ids=["JSON with tabs", "an IPv6 address", "a merge key", "a comment after a tab"],
)
async def test_shell_completion_finds_destinations_in_any_supported_configuration_syntax(
    run_relay: Relay, tmp_path: Path, text: str
) -> None:
    (tmp_path / "other.yaml").write_text(text)
    assert await complete(run_relay, tmp_path / "other.yaml", "ping", "") == ["billing"]


async def test_config_option_is_accepted_after_the_subcommand(run_relay: Relay, configured: Path) -> None:
    for arguments in (
        ("--config", "nowhere.yaml", "job", "list"),
        ("job", "list"),
        ("job", "--config", "b.yaml", "list"),
    ):
        result = await run_relay(*arguments, "--config", str(configured.with_name("missing.yaml")))
        assert result.code == 2
        assert "missing.yaml" in result.err
    assert await complete(run_relay, configured.with_name("none"), "ping", "--config", str(configured), "b") == [
        "billing"
    ]


@pytest.mark.parametrize(
    ("variable", "names"),
    [('{"north": {}, "south": {}, "$(id)": {}}', ["north", "south"]), ("", ["east"]), ("{", []), ("[" * 9_999, [])],
    ids=["set", "empty", "not JSON", "deep"],
)
async def test_shell_completion_prefers_database_names_from_the_environment_to_the_config_file(
    run_relay: Relay, tmp_path: Path, variable: str, names: list[str]
) -> None:
    file = tmp_path / "other.yaml"
    file.write_text("databases: {named: {east: {}}}")
    assert await complete(run_relay, file, "status", "--database", "", RELAY_DATABASES_NAMED=variable) == names


async def test_shell_completion_offers_subcommands(run_relay: Relay, configured: Path) -> None:
    assert await complete(run_relay, configured, "job", "") == ["cancel", "erase", "list", "retry", "show"]


async def test_completion_ignores_a_broken_configuration(run_relay: Relay, tmp_path: Path) -> None:
    broken = tmp_path / "broken.yaml"
    broken.write_text(CONFIGURATION + "x: [")
    assert await complete(run_relay, broken, "ping", "") == []
    assert await complete(run_relay, tmp_path / "none.yaml", "ping", "") == []


async def test_completion_script_for_bash_is_printed(run_relay: Relay) -> None:
    result = await run_relay(_RELAY_COMPLETE="bash_source")
    assert result.code == 0
    assert "_RELAY_COMPLETE=bash_complete" in result.out
