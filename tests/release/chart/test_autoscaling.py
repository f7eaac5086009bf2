"""The chart's CPU target for autoscaling."""

import pytest

from tests.release.chart.pod import get_manifest
from tests.support.chart.helm import Engine
from tests.support.chart.matrix import BACKLOG, DATABASE

PERCENT = "targetCPUUtilizationPercentage"


def utilization(percent):
    return {
        "type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}},
    }


def metrics(rendered):
    return get_manifest(rendered, "HorizontalPodAutoscaler", "relay")["spec"]["metrics"]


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
