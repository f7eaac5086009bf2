"""The Django app gets its migrations and functions from schema/, however the package is installed."""

import shutil
from pathlib import Path

import pytest

from tests.support.build import ROOT, build
from tests.support.django_app.project import Project
from tests.support.next_release import build_next_version

pytestmark = pytest.mark.long


@pytest.mark.parametrize("source", ["wheel", "checkout"])
def test_new_migration_and_changed_function_need_no_change_to_the_app(
    project: Project, tmp_path: Path, source: str
) -> None:
    project.manage("migrate")
    build_next_version(tmp_path, edits={"RETURN setting::smallint;": "RETURN 2;"})
    shutil.copytree(ROOT / "producers", tmp_path / "producers")
    package = tmp_path / "producers/python"
    project.path = [build(package, tmp_path / "dist").wheel if source == "wheel" else package]
    project.manage("migrate")
    assert project.query("SELECT count(next) FROM outbox.job") == [0]
    assert project.query("SELECT outbox.default_priority()") == [2]


def test_package_built_outside_the_repository_reports_its_missing_migrations(project: Project, tmp_path: Path) -> None:
    package = shutil.copytree(ROOT / "producers/python", tmp_path / "vendor/producer")
    project.path = [build(package, tmp_path / "dist").wheel]
    assert "built without the relay's migrations" in project.manage("migrate", code=1)
