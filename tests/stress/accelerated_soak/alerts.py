"""Evaluates the chart's rules over the recorded metrics, once for each minute."""

import itertools
import json
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from tests.stress.accelerated_soak.recording import Recording
from tests.stress.accelerated_soak.script import MINUTE
from tests.support import external_tools
from tests.support.program import ROOT

RULES = ROOT / "charts/relay/rules/relay.yaml"
_FIRING = 'group by (alertname, destination, severity) (ALERTS{alertstate="firing"})'


class Alert(NamedTuple):
    """An alert that fired continuously from `from_s` to `until_s`. `destination` may be empty."""

    from_s: float
    until_s: float
    name: str
    destination: str
    severity: str


def fired_alerts(recording: Recording, until_s: float) -> list[Alert]:
    minutes = defaultdict(list)
    for minute, labels in _firing(recording, int(until_s / MINUTE)):
        minutes[labels["alertname"], labels.get("destination", ""), labels["severity"]].append(minute)
    found = []
    for labels, own in minutes.items():
        for _, period in itertools.groupby(enumerate(sorted(own)), key=lambda each: each[1] - each[0]):
            times_s = [minute * MINUTE for _, minute in period]
            found.append(Alert(times_s[0], times_s[-1], *labels))
    return sorted(found)


def _firing(recording: Recording, minutes: int) -> Iterator[tuple[int, dict[str, str]]]:
    """Yields (minute, labels) for each firing alert.

    promtool prints only unexpected results, so the generated rule test expects no alerts.
    """
    test = {
        "interval": "1m",
        "input_series": _series(recording, minutes),
        "promql_expr_test": [{"expr": f"{_FIRING} * {each}", "eval_time": f"{each}m"} for each in range(minutes + 1)],
    }
    file = recording.folder / "promtool.json"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": [test]}))
    argv = [external_tools.require("promtool"), "test", "rules", file]
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    results = re.findall(r"\{(alertname=.*?)\} ([\d.E+]+)", done.stdout)
    assert results or done.returncode == 0, done.stdout
    for labels, minute in results:
        yield round(float(minute)), dict(re.findall(r'(\w+)="(.*?)"', labels))


def _series(recording: Recording, minutes: int) -> list[dict[str, str]]:
    """Returns the series that the rules read.

    A missed scrape leaves a gap, and a series goes stale after its replica's last scrape.
    """
    used = set(re.findall(r"relay_\w+", RULES.read_text()))
    latest = defaultdict(dict)
    values = defaultdict(dict)
    for each in recording.read("metrics"):
        latest[each.replica] |= {key: value for key, value in each.changed.items() if key.partition("{")[0] in used}
        for key, value in latest[each.replica].items():
            values[each.replica, key][int(each.at_s / MINUTE)] = (value or "stale").removeprefix("+")
    found = []
    for (replica, key), by_minute in values.items():
        by_minute[max(by_minute) + 1] = "stale"
        name, _, labels = key.removesuffix("}").partition("{")
        series = f'{name}{{namespace="shop",job="relay",instance="{replica}",{labels}}}'
        found.append({"series": series, "values": " ".join(by_minute.get(each, "_") for each in range(minutes + 1))})
    return found
