"""The chart with multiple databases."""

import json
from pathlib import Path

import pytest

from relay.config.multidb import section as multidb_section
from tests.release.chart.configuration import SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import pod_specs
from tests.support.chart.helm import Engine, Helm4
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


def test_helm_test_inserts_its_job_into_the_chosen_database(engine: Engine) -> None:
    [container] = pod_specs(engine.render(VALUES))["Pod relay-deliver"]["containers"]
    assert container["args"] == ["ping-job", "billing", "--database", "north"]
