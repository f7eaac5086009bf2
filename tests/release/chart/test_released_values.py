"""Values written for an earlier release of the chart still have the same effect."""

import shutil
from pathlib import Path

import pytest
import yaml

from tests.release.chart.pod import get_manifest
from tests.release.chart.values import RELEASED_VALUES
from tests.support.chart.helm import CHART, Engine
from tests.support.chart.matrix import BACKLOG, DATABASE, MATRIX

PERCENT = "targetCPUUtilizationPercentage"


def utilization(percent):
    return {
        "type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}},
    }


def metrics(rendered):
    return get_manifest(rendered, "HorizontalPodAutoscaler", "relay")["spec"]["metrics"]


def test_released_values_file_renders_like_the_defaults(engine: Engine):
    assert engine.render(yaml.safe_load(RELEASED_VALUES.read_text()) | DATABASE) == engine.render(DATABASE)


@pytest.mark.parametrize(
    ("autoscaling", "expected"),
    [
        ({PERCENT: 55}, [utilization(55)]),
        ({PERCENT: 55, "metrics": [BACKLOG]}, [utilization(55), BACKLOG]),
        ({PERCENT: None, "metrics": [BACKLOG]}, [BACKLOG]),
    ],
)
def test_cpu_utilization_percentage_replaces_the_default_autoscaling_target(engine: Engine, autoscaling, expected):
    assert metrics(engine.render(DATABASE | {"autoscaling": {"enabled": True, **autoscaling}})) == expected


def test_keda_uses_the_cpu_utilization_percentage(engine: Engine):
    rendered = engine.render(DATABASE | {"autoscaling": {"enabled": True, PERCENT: 55, "keda": {"enabled": True}}})
    [_, cpu] = get_manifest(rendered, "ScaledObject", "relay")["spec"]["triggers"]
    assert cpu == {"type": "cpu", "metricType": "Utilization", "metadata": {"value": "55"}}


def test_upgrade_with_reuse_values_can_enable_the_portal(engine: Engine, tmp_path: Path):
    chart = shutil.copytree(CHART, tmp_path / "relay")
    shutil.copy(RELEASED_VALUES, chart / "values.yaml")
    old, new = engine.render(MATRIX["portal"], chart), engine.render(MATRIX["portal"])
    for kind in ("Service", "Ingress", "HTTPRoute", "NetworkPolicy"):
        assert get_manifest(old, kind, "relay-portal") == get_manifest(new, kind, "relay-portal")
    old, new = (get_manifest(each, "Deployment", "relay-portal")["spec"] for each in (old, new))
    assert (old["replicas"], old["template"]) == (new["replicas"], new["template"])


def test_upgrade_with_reuse_values_renders_with_the_earlier_defaults(engine: Engine, tmp_path: Path):
    """`helm upgrade --reuse-values` replaces the chart's default values with the installed release's values."""
    chart = shutil.copytree(CHART, tmp_path / "relay")
    shutil.copy(RELEASED_VALUES, chart / "values.yaml")
    values = DATABASE | {"autoscaling": {"enabled": True}, "sync": {"retire": ["old"]}}
    rendered = engine.render(values, chart)
    assert metrics(rendered) == [utilization(70)]
    assert "revisionHistoryLimit" not in get_manifest(rendered, "Deployment", "relay")["spec"]
