"""The Helm chart's generated files are up to date, and the chart renders. `make generate` updates the files."""

import pytest
import yaml

from relay import __version__
from tests.support.cases import long_except
from tests.support.chart.helm import CHART, Helm4
from tests.support.chart.matrix import MATRIX
from tools.generators import chart_golden, chart_readme
from tools.generators.chart_schema import SCHEMA, schema


def test_values_schema_matches_the_relay_settings() -> None:
    assert SCHEMA.read_text() == schema(), "run `make generate`"


def test_readme_values_table_matches_the_comments_in_values_yaml() -> None:
    assert (CHART / "README.md").read_text() == chart_readme.readme(), "run `make generate`"


def test_every_value_has_a_comment() -> None:
    assert chart_readme.undocumented() == []


def test_golden_file_matches_the_rendered_chart() -> None:
    assert chart_golden.FILE.read_text() == chart_golden.render(), "look at the difference, then run `make generate`"


def test_chart_version_matches_the_relay_version() -> None:
    about = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (about["appVersion"], about["version"]) == (__version__, __version__)


@pytest.mark.parametrize("name", long_except(MATRIX, "smallest", "rich destinations", "portal"))
def test_chart_lints_and_renders_with_helm_4(name: str) -> None:
    helm = Helm4()
    assert helm.lint(MATRIX[name]) == []
    assert helm.render(MATRIX[name])
