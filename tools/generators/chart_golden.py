"""Generates the chart's golden file for one destination, so that reviewers can see the effect of a chart change."""

import yaml

from tests.support.chart.helm import ROOT, Helm4
from tests.support.chart.matrix import MATRIX

FILE = ROOT / "tests/release/chart/golden.yaml"


def render() -> str:
    """Returns all rendered manifests as YAML, ordered by kind and name."""
    return yaml.safe_dump_all(Helm4().render(MATRIX["one destination"]), sort_keys=False, width=120)
