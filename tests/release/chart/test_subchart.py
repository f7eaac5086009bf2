"""The chart as a subchart, which its parent chart can enable or disable."""

import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.chart.helm import CHART, Engine, RenderError
from tests.support.chart.matrix import MATRIX

VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]


def shop(folder: Path, **dependency: Any) -> Path:
    """Creates a parent chart `shop` with no templates and the relay's chart as a dependency, and returns its path."""
    known = {"name": "relay", "version": VERSION, "repository": "", **dependency}
    about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [known]}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(about))
    shutil.copytree(CHART, folder / "charts/relay")
    return folder


def kinds(rendered: list[dict[str, Any]]) -> set[str]:
    """Returns the resource kinds in a rendered chart."""
    return {each["kind"] for each in rendered}


@pytest.mark.parametrize("row", MATRIX)
def test_subchart_is_rendered_if_its_condition_is_true(engine: Engine, tmp_path: Path, row: str) -> None:
    values = {"relay": MATRIX[row] | {"enabled": True}, "global": {"imageRegistry": "registry.example"}}
    rendered = engine.render(values, shop(tmp_path, condition="relay.enabled"))
    assert kinds(rendered) == kinds(engine.render(MATRIX[row]))


def test_subchart_without_a_condition_is_rendered(engine: Engine, tmp_path: Path) -> None:
    assert engine.render({"relay": MATRIX["smallest"]}, shop(tmp_path))


def test_subchart_is_not_rendered_if_its_condition_is_false(engine: Engine, tmp_path: Path) -> None:
    values = {"relay": MATRIX["one destination"] | {"enabled": False}}
    assert engine.render(values, shop(tmp_path, condition="relay.enabled")) == []


def test_subchart_renders_the_same_kinds_under_an_alias(engine: Engine, tmp_path: Path) -> None:
    values = {"outbox": MATRIX["one destination"] | {"enabled": True}}
    rendered = engine.render(values, shop(tmp_path, alias="outbox", condition="outbox.enabled"))
    assert kinds(rendered) == kinds(engine.render(MATRIX["one destination"]))


def test_non_boolean_subchart_condition_is_rejected(engine: Engine, tmp_path: Path) -> None:
    values = {"relay": MATRIX["one destination"] | {"enabled": "yes"}}
    with pytest.raises(RenderError, match="enabled"):
        engine.render(values, shop(tmp_path, condition="relay.enabled"))
