"""Every documented public interface that surfaces.txt records still exists."""

from pathlib import Path

import pytest

from relay.cli.main import main
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tools.generators.surfaces import scenarios
from tools.public_api import baseline, shapes
from tools.public_api.declared import collect_declared
from tools.public_api.documented import select_documented

RECORDED = baseline.read()


@pytest.mark.timeout(600)
async def test_every_recorded_public_interface_still_exists(
    sandbox: Sandbox, postgres: Postgres, tmp_path: Path
) -> None:
    today = collect_declared() | await scenarios(sandbox, postgres, tmp_path)
    missing = baseline.find_missing(RECORDED, today)
    advice = "restore these, or write an upgrade step and run `make generate ONLY=surfaces`"
    assert not missing, "\n".join([f"{advice}:", *missing])


def test_writing_the_baseline_drops_earlier_and_implied_entries(tmp_path: Path) -> None:
    file = tmp_path / "surfaces.txt"
    baseline.write({"header A"}, file)
    baseline.write({"json c: id", "json c: id: number", "exit a: 0"}, file)
    assert baseline.read(file) == ["exit a: 0", "json c: id: number"]


@pytest.mark.parametrize(
    ("template", "name"),
    [
        ("json relay status: {}[].name: string", "destinations"),
        ("event relay.job.dead: {}: string", "topic"),
        ("log job_dead: field {}", "destination"),
        ("prometheus relay_breaker_state: label reason: {}", "half_open"),
        ("prometheus relay_loop_behind_seconds: label loop: {}", "poll_recent"),
    ],
)
def test_observed_name_is_recorded_only_if_it_is_documented(template: str, name: str) -> None:
    assert select_documented({template.format(name), template.format("on_no_page")}) == {template.format(name)}


def test_baseline_is_sorted_and_covers_every_kind_of_public_interface() -> None:
    assert sorted(set(RECORDED)) == RECORDED
    kinds = "chart command configuration error event exit header http json log metric package prometheus python route"
    assert {entry.split()[0] for entry in RECORDED} >= {*kinds.split(), "setting", "span", "sql", "variable"}


@pytest.mark.long
def test_removed_cli_option_is_reported_as_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    before, redrive = collect_declared(), main.commands["dead"].commands["redrive"]
    monkeypatch.setattr(redrive, "params", [each for each in redrive.params if each.name != "force"])
    lost = set(baseline.find_missing(RECORDED, collect_declared())) - set(baseline.find_missing(RECORDED, before))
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
    baseline.write(set(shapes.describe_value({"jobs": [{"id": 1, "key": None}], "verb": "cancel"})), file)
    assert baseline.find_missing(baseline.read(file), shapes.describe_value(today)) == missing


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
