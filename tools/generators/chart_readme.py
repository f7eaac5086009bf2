"""Generates the table of values in the chart's README from the comments in values.yaml."""

import json
import re
import textwrap
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from tests.support.chart.helm import CHART

_TABLE = re.compile(r"(<!-- values -->\n).*?(<!-- end of values -->)", re.DOTALL)
# These values mean what they do in every chart, so the README lists only their names and defaults.
_STANDARD = frozenset({
    "affinity", "annotations", "behavior", "className", "commonAnnotations", "commonLabels", "extraEnvFrom",
    "extraVolumeMounts", "extraVolumes", "fullnameOverride", "hostnames", "imagePullSecrets", "interval", "labels",
    "maxReplicas", "maxUnavailable", "metricRelabelings", "minReadySeconds", "minReplicas", "nameOverride",
    "nodeSelector", "parentRefs", "port", "priorityClassName", "pullPolicy", "relabelings", "revisionHistoryLimit",
    "scrapeTimeout", "tolerations", "type",
})  # fmt: skip
# These have a standard name, but need an explanation.
_SPECIAL = frozenset({"dashboard.labels", "portal.port", "serviceAccount.annotations", "setup.annotations", "web.port"})


def documented() -> dict[str, str]:
    """Returns the `# --` description of every documented value in values.yaml, keyed by its dotted path."""
    found: dict[str, str] = {}
    above: list[tuple[int, str]] = []
    text = None
    for line in (CHART / "values.yaml").read_text().splitlines():
        if comment := re.fullmatch(r" *# -- (.*)", line):
            text = comment[1]
        elif key := re.match(r"( *)([A-Za-z]\w*):", line):
            above = [each for each in above if each[0] < len(key[1])] + [(len(key[1]), key[2])]
            if text is not None:
                found[".".join(name for _, name in above)] = text
            text = None
    return found


def undocumented() -> list[str]:
    """Returns the paths of the leaf values that have no description, either directly or on a parent key."""
    return [
        path for path in _leaves(yaml.safe_load((CHART / "values.yaml").read_text()), "") if not _is_documented(path)
    ]


def _is_documented(path: str) -> bool:
    parts = path.split(".")
    return any(".".join(parts[:end]) in documented() for end in range(1, len(parts) + 1))


def _leaves(values: object, path: str) -> Iterator[str]:
    if isinstance(values, Mapping) and values:
        for key, each in values.items():
            yield from _leaves(each, f"{path}.{key}".lstrip("."))
    else:
        yield path


def readme() -> str:
    """Returns the text of the chart's README.md with an up-to-date table of values."""
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    values = {path: (_written(_at(defaults, path)), text) for path, text in documented().items()}
    standard = {
        path: default
        for path, (default, _) in values.items()
        if path.rpartition(".")[2] in _STANDARD and path not in _SPECIAL
    }
    rows = "".join(
        f"| `{path}` | {default} | {text} |\n" for path, (default, text) in values.items() if path not in standard
    )
    names = ", ".join(f"`{path}` ({default})" if default else f"`{path}`" for path, default in standard.items())
    rest = textwrap.fill(f"These values have their usual meaning, with any default in parentheses: {names}.", 120)
    table = f"| Value | Default | Description |\n|---|---|---|\n{rows}\n{rest}\n"
    return _TABLE.sub(lambda found: found[1] + table + found[2], (CHART / "README.md").read_text())


def _at(values: Any, path: str) -> object:
    for key in path.split("."):
        values = values[key]
    return values


def _written(value: object) -> str:
    if value in ("", None, [], {}):
        return ""
    text = json.dumps(value) if isinstance(value, dict | list | bool) else str(value)
    return f"`{text}`" if len(text) <= 60 else "see values.yaml"
