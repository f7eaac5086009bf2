"""Helm values shared by several chart tests."""

import yaml

from tests.support.chart.matrix import MATRIX
from tests.support.configuration import merge_groups
from tests.support.markdown import snippet

SLEEP_VALUES = yaml.safe_load(snippet("docs/deploy/chart-examples.md", "values sleep"))
WITH_PORTAL = MATRIX["portal"] | {"config": merge_groups(MATRIX["portal"]["config"], SLEEP_VALUES["config"])}
TOKEN = "a-token-that-wakes-and-opens-nothing-else"
