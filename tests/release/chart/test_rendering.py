"""The chart lints and renders valid manifests with Helm 3 and Helm 4, for every set of values in MATRIX."""

import pytest

from tests.release.chart.validation import VERSIONS, schema_errors
from tests.support.chart.helm import Engine
from tests.support.chart.matrix import MATRIX

pytestmark = pytest.mark.parametrize("row", MATRIX)
OLDEST, *BETWEEN, NEWEST = VERSIONS


def test_helm_lint_reports_no_problems(engine: Engine, row: str) -> None:
    assert engine.lint(MATRIX[row]) == []


def test_helm_3_and_helm_4_render_the_same(engines: dict[str, Engine], row: str) -> None:
    assert engines["3"].render(MATRIX[row]) == engines["4"].render(MATRIX[row])


def test_no_two_objects_have_the_same_kind_and_name(engine: Engine, row: str) -> None:
    rendered = engine.render(MATRIX[row])
    assert len({(each["kind"], each["metadata"]["name"]) for each in rendered}) == len(rendered)


@pytest.mark.parametrize("version", [OLDEST, *(pytest.param(each, marks=pytest.mark.long) for each in BETWEEN), NEWEST])
def test_every_manifest_passes_the_strict_kubernetes_schema(version: str, engines: dict[str, Engine], row: str) -> None:
    found = {
        f"{each['kind']} {each['metadata']['name']}": schema_errors(each, version)
        for each in engines["4"].render(MATRIX[row])
    }
    assert {name: each for name, each in found.items() if each} == {}
