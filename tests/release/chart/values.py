"""Values that several tests of the chart use."""

from pathlib import Path

import yaml

from tests.support.chart.matrix import MATRIX
from tests.support.configuration import merged
from tests.support.pages import snippet

VALUES = yaml.safe_load(snippet("docs/deploy/chart-examples.md", "values sleep"))
WITH_PORTAL = MATRIX["portal"] | {"config": merged(MATRIX["portal"]["config"], VALUES["config"])}
TOKEN = "a-token-that-wakes-and-opens-nothing-else"
RELEASED = Path(__file__).with_name("values-c051702.yaml")
