"""The chart as a dependency of another one, which switches it on and off."""

import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.chart.helm import CHART, Engine, RenderError
from tests.support.chart.matrix import MATRIX

VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]


def shop(folder: Path, **dependency: Any) -> Path:
    """A chart `shop` that has nothing of its own, and the relay's chart as its dependency."""
    known = {"name": "relay", "version": VERSION, "repository": "", **dependency}
    about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [known]}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(about))
    shutil.copytree(CHART, folder / "charts/relay")
    return folder


def kinds(rendered: list[dict[str, Any]]) -> set[str]:
    """What kinds of objects there are."""
    return {each["kind"] for each in rendered}


@pytest.mark.parametrize("row", MATRIX)
def test_a_condition_that_is_true_renders_it(engine: Engine, tmp_path: Path, row: str) -> None:
    values = {"relay": MATRIX[row] | {"enabled": True}, "global": {"imageRegistry": "registry.example"}}
    rendered = engine.render(values, shop(tmp_path, condition="relay.enabled"))
    assert kinds(rendered) == kinds(engine.render(MATRIX[row]))


def test_without_a_condition_it_is_rendered(engine: Engine, tmp_path: Path) -> None:
    assert engine.render({"relay": MATRIX["smallest"]}, shop(tmp_path))


def test_a_condition_that_is_false_renders_nothing(engine: Engine, tmp_path: Path) -> None:
    values = {"relay": MATRIX["one destination"] | {"enabled": False}}
    assert engine.render(values, shop(tmp_path, condition="relay.enabled")) == []


def test_under_an_alias_it_is_the_same(engine: Engine, tmp_path: Path) -> None:
    values = {"outbox": MATRIX["one destination"] | {"enabled": True}}
    rendered = engine.render(values, shop(tmp_path, alias="outbox", condition="outbox.enabled"))
    assert kinds(rendered) == kinds(engine.render(MATRIX["one destination"]))


def test_a_condition_that_is_no_boolean_is_refused(engine: Engine, tmp_path: Path) -> None:
    values = {"relay": MATRIX["one destination"] | {"enabled": "yes"}}
    with pytest.raises(RenderError, match="enabled"):
        engine.render(values, shop(tmp_path, condition="relay.enabled"))
