"""What of the chart is written from something else is up to date; `make generate` writes it."""

import pytest
import yaml

from relay import __version__
from tests.support.cases import long_except
from tests.support.chart.helm import CHART, Helm4
from tests.support.chart.matrix import MATRIX
from tools.generators import chart_golden as golden
from tools.generators import chart_readme as table
from tools.generators.chart_schema import SCHEMA, schema


def test_the_schema_of_values_knows_exactly_the_relays_settings() -> None:
    assert SCHEMA.read_text() == schema(), "run `make generate`"


def test_the_table_of_values_is_that_of_the_comments() -> None:
    assert (CHART / "README.md").read_text() == table.readme(), "run `make generate`"


def test_every_value_has_a_comment() -> None:
    assert table.undocumented() == []


def test_the_golden_render_is_what_the_chart_renders() -> None:
    assert golden.FILE.read_text() == golden.render(), "look at the difference, then run `make generate`"


def test_the_chart_is_of_this_version_of_the_relay() -> None:
    about = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (about["appVersion"], about["version"]) == (__version__, __version__)


@pytest.mark.parametrize("name", long_except(MATRIX, "smallest", "rich destinations", "portal"))
def test_the_chart_lints_and_renders_with_helm_4(name: str) -> None:
    helm = Helm4()
    assert helm.lint(MATRIX[name]) == []
    assert helm.render(MATRIX[name])
