"""What holds for every page: links lead somewhere, and names exist."""

import re
import tomllib
from pathlib import Path

import click
import pytest

from relay.cli.main import main
from tests.support.markdown import PAGES, ROOT, inline_code, prose, table, text, tracked_files
from tools.generators.reference import reference

PATHS = [page.relative_to(ROOT).as_posix() for page in PAGES]
# The rules of schema/job.sql that no producer can break.
RULES_FOR_STATES = {
    "job_attempts_within_claims",
    "job_blocked_has_an_entity",
    "job_finished_has_a_time",
    "job_holds_lane_until_finished",
    "job_is_valid",
    "job_running_has_a_lease",
    "job_running_was_claimed",
    "job_status_is_known",
    "job_times_are_finite",
    "job_without_destination_is_unrouted",
}


@pytest.mark.parametrize("path", PATHS)
def test_every_relative_link_leads_to_a_file_and_heading(path: str) -> None:
    page = ROOT / path
    for target in re.findall(r"\]\(([^)\s]+)\)", prose(page.read_text())):
        if re.match(r"https?://|mailto:", target):
            continue
        file, _, anchor = target.partition("#")
        found = (page.parent / file).resolve() if file else page
        assert found.exists(), f"{path} links to {target}"
        if anchor:
            assert anchor in _anchors(found), f"{path} links to {target}"


def _anchors(page: Path) -> list[str]:
    content = prose(page.read_text())
    headings = re.findall(r"^#+ +(.+)$", content, re.MULTILINE)
    explicit = re.findall(r'<a id="([^"]+)"></a>', content)
    return [*explicit, *(re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings)]


@pytest.mark.parametrize("path", PATHS)
def test_every_verb_that_a_page_names_exists(path: str) -> None:
    named = re.findall(r"(?:`|^\$ )relay((?: [a-z][a-z-]*)+)", text(path), re.MULTILINE)
    for words in named:
        command: click.Command = main
        for word in words.split():
            if not isinstance(command, click.Group):
                break
            assert word in command.commands, f"{path} names `relay{words}`"
            command = command.commands[word]


def test_every_target_of_make_that_a_page_names_exists() -> None:
    targets = re.findall(r"^([a-z-]+):", text("Makefile"), re.MULTILINE)
    named = {
        (path, word)
        for path in PATHS
        for words in re.findall(r"(?:`|^\$ |^)make(?: -s)?((?: [a-z][a-z-]*)+)(?= |`|$)", text(path), re.MULTILINE)
        for word in words.split()
    }
    assert named
    assert [each for each in sorted(named) if each[1] not in targets] == []


def _settings() -> set[str]:
    """The keys of the reference, each with its section."""
    return {
        f"{group.partition('`')[0]}.{key}"
        for group in re.split(r"^## `", reference(), flags=re.MULTILINE)[1:]
        for key in re.findall(r"^\| `([\w.]+)`", group, re.MULTILINE)
    }


def test_every_setting_that_a_page_names_with_its_section_exists() -> None:
    settings = _settings()
    parents = {setting.rpartition(".")[0] for setting in settings}
    # Without an underscore, the name could be that of a file, a host or a value of the chart.
    named = {
        (path, found[0])
        for path in PATHS
        for code in inline_code(text(path))
        if (found := re.match(r"([\w.]+)\.[a-z]+_\w+(?=$|: )", code)) and found[1] in parents
    }
    assert named
    assert [each for each in sorted(named) if each[1] not in settings] == []


def test_the_table_of_states_has_exactly_the_statuses() -> None:
    [statuses] = re.findall(r"(.*)\s+THEN 'job_status_is_known'", text("schema/job.sql"))
    named = {word for row in table("ARCHITECTURE.md", "from") for cell in row[:2] for word in inline_code(cell)}
    assert named == set(re.findall(r"'(\w+)'", statuses))


def test_the_table_of_refusals_has_exactly_the_constraints() -> None:
    cells = [row[0] for row in table("docs/produce/contract.md", "Error")]
    named = [code for cell in cells for code in inline_code(cell) if code.startswith("job_")]
    of_trigger, of_constraint = (
        set(re.findall(r"'(job_\w+)'", text(f"schema/{name}.sql"))) for name in ("insert", "job")
    )
    assert sorted(named) == sorted(of_trigger | (of_constraint - RULES_FOR_STATES))


def test_the_layers_of_the_page_are_those_that_are_checked() -> None:
    contract = tomllib.loads(text("pyproject.toml"))["tool"]["importlinter"]["contracts"][0]
    checked = [{module.strip().removeprefix("relay.") for module in layer.split("|")} for layer in contract["layers"]]
    assert _layers() == checked


def test_every_module_is_in_one_layer() -> None:
    modules = {file.stem for file in (ROOT / "relay").glob("*.py")} - {"__init__"}
    modules |= {file.parent.name for file in (ROOT / "relay").glob("*/__init__.py")}
    assert sorted(module for layer in _layers() for module in layer) == sorted(modules)


def _layers() -> list[set[str]]:
    return [{code.rstrip("/") for code in inline_code(row[1])} for row in table("ARCHITECTURE.md", "layer")]


def test_the_table_of_features_has_every_folder_and_file_with_the_name_of_one() -> None:
    package = ROOT / "relay"
    for _, home, parts in table("ARCHITECTURE.md", "feature"):
        name = home.strip("`/")
        found = {*package.rglob(f"{name}.py"), *(file.parent for file in package.rglob(f"{name}/__init__.py"))}
        assert {package / code for code in inline_code(f"{home} {parts}")} == found


@pytest.mark.parametrize("path", ["ARCHITECTURE.md", *(path for path in PATHS if path.startswith("docs/design/"))])
def test_every_file_that_a_design_page_names_exists(path: str) -> None:
    named = [code for code in inline_code(text(path)) if re.fullmatch(r"[\w/]+(\.py|\.sql|/)", code)]
    missing = [name for name in named if not ((ROOT / name).exists() or (ROOT / "relay" / name).exists())]
    assert missing == []


@pytest.mark.needs("git")
def test_no_file_names_a_package_registry() -> None:
    hosts = ("pypi" + ".org", "files.python" + "hosted", "npm" + "js.", "yarn" + "pkg", "crates" + ".io")
    pattern = re.compile("|".join(map(re.escape, hosts)) + r"|\bregistry\.[a-z0-9-]+\.(?:com|org|io|net)\b")
    found = [
        file.relative_to(ROOT).as_posix()
        for file in tracked_files()
        if file.is_file() and pattern.search(file.read_bytes().decode(errors="replace"))
    ]
    assert found == []
