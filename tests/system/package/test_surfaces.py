"""A program that was written against a release keeps working: today's product has every surface of every release."""

from pathlib import Path

import pytest

from relay.cli.main import main
from relay.local.sandbox import Sandbox
from tests.release.upgrade.surfaces import lists, shapes
from tests.release.upgrade.surfaces.__main__ import scenarios
from tests.release.upgrade.surfaces.declared import declared
from tests.support.postgres import Postgres

RELEASES = lists.releases()


# One test for all releases, since each test process would run the scenario again.
@pytest.mark.timeout(600)
async def test_every_surface_of_every_release_still_exists(
    sandbox: Sandbox, postgres: Postgres, tmp_path: Path
) -> None:
    today = declared() | await scenarios(sandbox, postgres, tmp_path)
    missing = [f"{release.name}: {entry}" for release in RELEASES for entry in release.missing(today)]
    assert not missing, "these are gone; bring them back, if need be as aliases:\n" + "\n".join(missing)


def test_the_first_releases_have_lists() -> None:
    assert {"c051702", "1bb7ded", "09d82df", "5682305"} <= {release.name for release in RELEASES}


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_a_list_is_sorted_and_has_every_kind_of_surface(release: lists.Release) -> None:
    assert release.entries == sorted(set(release.entries))
    kinds = "chart command configuration error event exit header http json log metric package prometheus python route"
    assert {entry.split()[0] for entry in release.entries} >= {*kinds.split(), "setting", "span", "sql", "variable"}


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_an_entry_is_replaced_only_by_the_other_value_of_another_release(release: lists.Release) -> None:
    recorded = {entry for other in RELEASES for entry in other.entries} - set(release.entries)
    for old, new in release.replaced.items():
        assert new in recorded
        assert old.rpartition(": ")[0] == new.rpartition(": ")[0]


def test_a_removed_option_is_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    before, redrive = declared(), main.commands["dead"].commands["redrive"]
    monkeypatch.setattr(redrive, "params", [each for each in redrive.params if each.name != "force"])
    after = declared()
    for release in RELEASES:
        assert set(release.missing(after)) - set(release.missing(before)) == {
            "command relay dead redrive --force: flag"
        }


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
def test_json_may_grow_but_not_change(today: object, missing: list[str], tmp_path: Path) -> None:
    file = tmp_path / "release.txt"
    lists.write(file, set(shapes.of_value({"jobs": [{"id": 1, "key": None}], "verb": "cancel"})))
    assert lists.read(file).missing(shapes.of_value(today)) == missing


def test_a_replacement_needs_a_reason(tmp_path: Path) -> None:
    file = tmp_path / "release.txt"
    file.write_text("exit relay check: 1\n    now: exit relay check: 2\nheader Host\n")
    with pytest.raises(ValueError, match="has no reason"):
        lists.read(file)


def test_a_command_or_route_that_the_scenario_does_not_call_is_named() -> None:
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
    assert lists.unvisited(found) == ["POST /v1/jobs", "relay job showcase"]
