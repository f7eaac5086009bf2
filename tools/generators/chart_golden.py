"""What the chart makes of one destination, kept for reviewers to see what a change of it changes."""

import yaml

from tests.support.chart.helm import ROOT, Helm4
from tests.support.chart.matrix import MATRIX

FILE = ROOT / "tests/release/chart/golden.yaml"


def render() -> str:
    """Every object, by kind and name."""
    return yaml.safe_dump_all(Helm4().render(MATRIX["one destination"]), sort_keys=False, width=120)
