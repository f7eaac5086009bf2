"""The Django app gets its migrations from schema/migrations, however the package is installed."""

import shutil
from pathlib import Path

import pytest

from tests.support.build import ROOT, build
from tests.support.django_app.project import LATEST, Project

pytestmark = pytest.mark.long


@pytest.mark.parametrize("source", ["wheel", "checkout"])
def test_new_migration_needs_no_change_to_the_app(project: Project, tmp_path: Path, source: str) -> None:
    project.manage("migrate")
    for folder in ("relay", "schema", "producers"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    (tmp_path / f"schema/migrations/{LATEST + 1:04}_next.sql").write_text(
        "-- old replicas: may run\n-- transaction: one\nALTER TABLE outbox.job ADD COLUMN added text;\n"
    )
    package = tmp_path / "producers/python"
    project.path = [build(package, tmp_path / "dist").wheel if source == "wheel" else package]
    project.manage("migrate")
    assert project.query("SELECT count(added) FROM outbox.job") == [0]


def test_package_built_outside_the_repository_reports_its_missing_migrations(project: Project, tmp_path: Path) -> None:
    package = shutil.copytree(ROOT / "producers/python", tmp_path / "vendor/producer")
    project.path = [build(package, tmp_path / "dist").wheel]
    assert "built without the relay's migrations" in project.manage("migrate", code=1)
