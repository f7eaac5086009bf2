"""Which of the chart's pods log in to the database with a cloud identity. These tests contact no cloud."""

from pathlib import Path

import pytest
import yaml
from psycopg.conninfo import conninfo_to_dict

from tests.release.chart.configuration import load_pod_settings
from tests.release.chart.pod import pod_specs
from tests.support.chart.helm import Engine, Helm4, RenderError
from tests.support.markdown import snippet

VALUES = yaml.safe_load(snippet("docs/deploy/chart-examples.md", "values token")) | {
    "destinations": {"billing": {"url": "https://billing.example/", "signed": False}},
    "test": {"destination": "billing"},
}


def login(values: dict, pod: str, folder: Path) -> tuple[str, str | None, str | None]:
    """Returns the database user, password and identity provider that a pod is configured with."""
    content = {"owner": "host=db user=owner password=one", "password": "two"}
    dsn = load_pod_settings(Helm4().render(values), pod, folder, content).database.current_dsn()
    given = conninfo_to_dict(dsn)
    return given["user"], given.get("password"), dsn.identity.provider if hasattr(dsn, "identity") else None


def test_each_pod_has_the_documented_service_account_and_database_user(engine: Engine, tmp_path: Path) -> None:
    found = {
        name: (pod["serviceAccountName"], *login(VALUES, name, tmp_path))
        for name, pod in pod_specs(engine.render(VALUES)).items()
    }
    assert found == {
        "Deployment relay": ("relay", "relay", None, "aws"),
        "Job relay-setup": ("relay-owner", "outbox_owner", None, "aws"),
        "Job relay-sync": ("relay-setup", "relay", None, "aws"),
        "Job relay-served": ("relay", "relay", None, "aws"),
        "Pod relay-check": ("relay", "relay", None, "aws"),
        "Pod relay-deliver": ("relay-owner", "outbox_owner", None, "aws"),
    }


@pytest.mark.parametrize(
    ("migrate", "expected"),
    [
        ({"existingSecret": "owner"}, ("owner", "one", None)),
        (
            {"database": {"dsn": "user=owner", "password": {"secretKeyRef": {"name": "password", "key": "it"}}}},
            ("owner", "two", None),
        ),
    ],
)
def test_schema_owner_can_use_a_password_while_replicas_use_an_identity(
    migrate: dict, expected: tuple, tmp_path: Path
) -> None:
    values = VALUES | {"migrate": migrate}
    assert login(values, "Job relay-setup", tmp_path) == expected
    assert login(values, "Deployment relay", tmp_path) == ("relay", None, "aws")


def test_schema_owner_can_use_an_identity_while_replicas_use_a_password(tmp_path: Path) -> None:
    values = {
        "database": {"existingSecret": "owner"},
        "migrate": {"database": {"dsn": "user=admin", "identity": "azure"}},
    }
    assert login(values, "Job relay-setup", tmp_path) == ("admin", None, "azure")
    assert login(values, "Deployment relay", tmp_path) == ("owner", "one", None)


@pytest.mark.parametrize(
    ("changed", "words"),
    [
        ({"migrate": VALUES["migrate"] | {"existingSecret": "owner"}}, "migrate.database.dsn are both set"),
        ({"config": {}, "databases": {"named": {"a": {"dsn": "host=a"}}}}, "move it to migrate.databases"),
        ({"autoscaling": {"enabled": True, "keda": {"enabled": True}}}, "KEDA cannot log in"),
    ],
)
def test_conflicting_database_login_values_are_rejected(engine: Engine, changed: dict, words: str) -> None:
    with pytest.raises(RenderError, match=words):
        engine.render(VALUES | changed)
