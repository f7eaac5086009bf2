"""Backward compatibility: every public interface recorded in surfaces.txt for any release still exists."""

from pathlib import Path

import pytest

from relay.cli.main import main
from relay.local.sandbox import Sandbox
from tests.support.git import git
from tests.support.postgres import Postgres
from tools.generators.surfaces import scenarios
from tools.public_api import baseline, shapes
from tools.public_api.declared import collect_declared

RECORDED = baseline.read()
FIRST_RELEASE = "c051702"


@pytest.mark.timeout(600)
async def test_every_public_interface_of_every_release_still_exists(
    sandbox: Sandbox, postgres: Postgres, tmp_path: Path
) -> None:
    today = collect_declared() | await scenarios(sandbox, postgres, tmp_path)
    missing = RECORDED.missing(today)
    assert not missing, "these are gone; bring them back, if need be as aliases:\n" + "\n".join(missing)


@pytest.mark.needs("git")
def test_no_line_was_ever_removed_from_the_public_api_baseline() -> None:
    removed = baseline.find_removed(baseline.FILE, FIRST_RELEASE)
    assert not removed, f"{baseline.FILE.name} may only grow; bring these lines back:\n" + "\n".join(removed)


@pytest.mark.parametrize("later", ["header A\n", "header A\nheader C\n"], ids=["removed", "changed"])
@pytest.mark.needs("git")
def test_removed_baseline_line_is_detected_even_after_the_removal_is_committed(later: str, tmp_path: Path) -> None:
    file, author = tmp_path / "surfaces.txt", ("-c", "user.name=test", "-c", "user.email=test@localhost")
    git(tmp_path, "init")
    for text in ("", "# comment\nheader A\n", "header A\nheader B\n", later, f"{later}header D\n"):
        file.write_text(text)
        git(tmp_path, "add", file.name)
        git(tmp_path, *author, "commit", "--no-gpg-sign", "--message=list")
    assert baseline.find_removed(file, "HEAD~4") == ["header B"]


def test_adding_to_the_baseline_keeps_existing_lines_and_skips_implied_entries(tmp_path: Path) -> None:
    file, replaced = tmp_path / "surfaces.txt", "exit b: 1\n    now: exit b: 2\n    why: a reason\n"
    file.write_text(f"# comment\n{replaced}exit b: 2\njson c\n")
    assert baseline.add({"exit a: 0", "exit b", "exit b: 2", "json c: id", "json c: id: number"}, file) == 2
    assert file.read_text() == f"# comment\nexit a: 0\n{replaced}exit b: 2\njson c\njson c: id: number\n"


def test_baseline_is_sorted_and_covers_every_kind_of_public_interface() -> None:
    assert RECORDED.entries == sorted(set(RECORDED.entries))
    kinds = "chart command configuration error event exit header http json log metric package prometheus python route"
    assert {entry.split()[0] for entry in RECORDED.entries} >= {*kinds.split(), "setting", "span", "sql", "variable"}


def test_baseline_entry_is_replaced_only_by_another_recorded_value() -> None:
    for old, new in RECORDED.replaced.items():
        assert new in set(RECORDED.entries) - {old}
        assert old.rpartition(": ")[0] == new.rpartition(": ")[0]


@pytest.mark.long
def test_removed_cli_option_is_reported_as_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    before, redrive = collect_declared(), main.commands["dead"].commands["redrive"]
    monkeypatch.setattr(redrive, "params", [each for each in redrive.params if each.name != "force"])
    lost = set(RECORDED.missing(collect_declared())) - set(RECORDED.missing(before))
    assert lost == {"command relay dead redrive --force: flag"}


@pytest.mark.parametrize(
    ("today", "missing"),
    [
        ({"jobs": [{"id": 2, "key": "a", "new": 1}], "verb": "cancel"}, []),
        ({"jobs": [{"id": 2}], "verb": "cancel"}, ["jobs[].key"]),
        ({"jobs": [{"id": "2", "key": None}], "verb": "cancel"}, ["jobs[].id: number"]),
        ({"jobs": [{"id": 2, "key": None}], "verb": "discard"}, ["verb: string: cancel"]),
    ],
    ids=["more keys and values", "a removed key", "another type", "another word"],
)
def test_baseline_allows_new_json_keys_but_detects_removed_or_changed_keys(
    today: object, missing: list[str], tmp_path: Path
) -> None:
    file = tmp_path / "surfaces.txt"
    file.touch()
    baseline.add(set(shapes.describe_value({"jobs": [{"id": 1, "key": None}], "verb": "cancel"})), file)
    assert baseline.read(file).missing(shapes.describe_value(today)) == missing


def test_baseline_replacement_without_a_reason_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "surfaces.txt"
    file.write_text("exit relay check: 1\n    now: exit relay check: 2\nheader Host\n")
    with pytest.raises(ValueError, match="has no reason"):
        baseline.read(file)


def test_command_or_route_that_no_scenario_calls_is_reported_as_uncovered() -> None:
    found = {
        "command relay job show --json: flag",
        "command relay job showcase --json: flag",
        "route GET /v1/jobs",
        "route GET /v1/jobs/{id}: path id",
        "route POST /v1/jobs",
        "json relay job show ID: id: number",
        "json GET /v1/jobs/ID: id: number",
        "json GET /v1/jobs?limit=1: jobs",
    }
    assert baseline.find_uncovered(found) == ["POST /v1/jobs", "relay job showcase"]
