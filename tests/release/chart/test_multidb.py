"""The chart with multiple databases."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from relay.config.multidb import section as multidb_section
from tests.release.chart.configuration import SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import pod_specs
from tests.release.chart.values import RELEASED_VALUES
from tests.support.chart.helm import CHART, Engine, Helm4
from tests.support.chart.matrix import MATRIX

VALUES = MATRIX["several databases"]
AS_OWNER = {"Job relay-setup", "Pod relay-deliver"}


def test_only_the_migration_and_the_test_job_mount_the_owners_secrets(engine: Engine) -> None:
    pods = pod_specs(engine.render(VALUES))
    assert {name for name, pod in pods.items() if "owner-" in json.dumps(pod)} == AS_OWNER


def test_each_pod_connects_to_each_database_as_its_own_user(tmp_path: Path) -> None:
    rendered = Helm4().render(VALUES)
    assert len(pod_specs(rendered)) == 7
    for number, pod in enumerate(pod_specs(rendered)):
        settings = load_pod_settings(rendered, pod, tmp_path / str(number), SECRET_VALUES)
        named, listed = multidb_section.named_sections(settings.database, settings.databases), settings.databases.listed
        north, base = (
            ("owner-north", "host=owner-tenants") if pod in AS_OWNER else ("db-north", "host=tenants user=relay")
        )
        assert {name: (each.dsn.text(), each.pool_size) for name, each in named.items()} == {
            "north": (f"host={north}", 2),
            "south_2": ("host=db-south", 2),
        }
        assert (listed.dsn.text(), listed.base_dsn.text()) == ("host=db-control", base)
        assert (listed.base_password is None) == (pod in AS_OWNER)


@pytest.mark.parametrize("flags", [["--skip-unreachable"], []])
def test_hook_jobs_get_skip_unreachable_only_if_configured(engine: Engine, flags: list[str]) -> None:
    pods = pod_specs(engine.render(VALUES | {"setup": {"skipUnreachable": bool(flags)}}))
    arguments = [pods[f"Job relay-{name}"]["containers"][0]["args"] for name in ("setup", "sync")]
    assert arguments == [["migrate", *flags], ["sync", *flags, "--retire", "old"]]


def test_upgrade_with_reuse_values_can_add_named_databases(engine: Engine, tmp_path: Path) -> None:
    chart = shutil.copytree(CHART, tmp_path / "relay")
    shutil.copy(RELEASED_VALUES, chart / "values.yaml")
    assert pod_specs(engine.render(VALUES, chart)) == pod_specs(engine.render(VALUES))


@pytest.mark.parametrize(("chosen", "expected"), [([], "north"), (["south"], "south")])
def test_helm_test_inserts_its_job_into_the_chosen_or_first_database(
    several, tmp_path: Path, chosen: list[str], expected: str
) -> None:
    """No replica runs, so a CHECK constraint named after each database reveals where the script tried to insert."""
    dsns = several("north", "south")
    for name, dsn in dsns.items():
        with psycopg.connect(dsn) as connection:
            connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
            connection.execute(f"ALTER TABLE outbox.job ADD CONSTRAINT refused_by_{name} CHECK (false)".encode())
    file = tmp_path / "relay.yaml"
    file.write_text(json.dumps({"databases": {"named": {name: {"dsn": dsn} for name, dsn in dsns.items()}}}))
    argv = [sys.executable, CHART / "files/deliver.py", "billing", *chosen]
    done = subprocess.run(argv, env={"RELAY_CONFIG": str(file)}, capture_output=True, text=True, check=False)
    assert f"refused_by_{expected}" in done.stderr
