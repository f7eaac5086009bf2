"""Evaluates the Helm chart's alerts and dashboard panels with promtool, using series extrapolated from scrapes."""

import asyncio
import json
import math
import os
import subprocess
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.support.markdown import ROOT
from tests.support.telemetry.scrape import ReplicaClient, Scrape

RULES = ROOT / "charts/relay/rules/relay.yaml"
DASHBOARD = ROOT / "charts/relay/dashboards/relay.json"
MINUTES = 60
NEVER = " ".join(["Inf"] * (MINUTES + 1))
# The Prometheus labels that identify a relay installation. Neither label is unique on its own.
RELAY = {"namespace": "shop", "job": "relay"}
# Go's garbage collector and its idle threads would take a quarter of promtool's CPU time.
_LESS_CPU = {"GOGC": "off", "GOMEMLIMIT": "512MiB", "GOMAXPROCS": "1"}


def alerts() -> dict[str, dict[str, Any]]:
    """Returns the alerting rules by alert name."""
    [group] = yaml.safe_load(RULES.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"]}


@dataclass(frozen=True)
class ScrapePair:
    """Two scrapes, and the seconds between them."""

    first: Scrape
    second: Scrape
    seconds: float

    def series(self, goes_on: Callable[[str], bool], relay: Mapping[str, str] = RELAY) -> list[dict[str, str]]:
        """Returns promtool input series that start at the second scrape, with one value per minute.

        If `goes_on(name)` is true, a series keeps changing at the rate between the two scrapes. Otherwise it stays
        constant. `relay` contains the labels that identify the relay in Prometheus.
        """
        found = []
        for (name, labels), value in self.second.series.items():
            before = self.first.series.get((name, labels), 0.0)
            growth = (value - before) / self.seconds * 60 if goes_on(name) else 0.0
            values = NEVER if value == math.inf else f"{value:.6f}{growth:+.6f}x{MINUTES}"
            found.append(input_series(name, {**dict(labels), **relay}, values))
        return found

    def at_rest(self, relay: Mapping[str, str]) -> list[dict[str, str]]:
        """Returns the series of an idle, healthy relay with the same destinations, all configured and paused."""
        found = [
            input_series(name, {**dict(labels), **relay}, f"{int(name == 'relay_build_info')}x{MINUTES}")
            for name, labels in self.second.series
            if name not in ("relay_destination_paused", "relay_slots_limit")
        ]
        for destination in {dict(labels).get("destination") for _, labels in self.second.series} - {None}:
            for name, value in (("relay_destination_paused", 1), ("relay_slots_limit", 64)):
                found.append(input_series(name, {"destination": str(destination), **relay}, f"{value}x{MINUTES}"))
        return found


def input_series(name: str, labels: Mapping[str, str], values: str) -> dict[str, str]:
    text = ", ".join(f'{key}="{each}"' for key, each in sorted({"instance": "one", **labels}.items()))
    return {"series": f"{name}{{{text}}}", "values": values}


async def scrape_pair(
    web: ReplicaClient, enough: Callable[[Scrape], bool], first: Scrape, since_s: float
) -> ScrapePair:
    """Pairs `first`, taken at the monotonic time `since_s`, with the next scrape that satisfies `enough`."""
    second = await web.wait_for_scrape(enough)
    return ScrapePair(first, second, time.monotonic() - since_s)


async def check_expressions(folder: Path, series: list[dict[str, str]], expected: Mapping[str, Collection[str]]) -> str:
    """Checks that after an hour, each expression returns 1 for exactly the expected label sets.

    Returns promtool's error output, or an empty string if the check passes.
    """
    file = folder / "test.yaml"
    test = {
        "interval": "1m",
        "input_series": series,
        "promql_expr_test": [
            {
                "expr": expression,
                "eval_time": f"{MINUTES}m",
                "exp_samples": [{"labels": each, "value": 1} for each in sorted(labels)],
            }
            for expression, labels in expected.items()
        ],
    }
    # JSON is valid YAML, and much faster to serialize.
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": [test]}))
    argv, environment = ["promtool", "test", "rules", str(file)], os.environ | _LESS_CPU
    done = await asyncio.to_thread(subprocess.run, argv, env=environment, capture_output=True, text=True, check=False)
    return "" if done.returncode == 0 else done.stdout + done.stderr


def firing_query(among: str = ".+", by: str = "alertname") -> str:
    """Returns a PromQL query for the firing alerts whose names match `among`, grouped by the labels in `by`."""
    return f'group by ({by}) (ALERTS{{alertstate="firing", alertname=~"{among}"}})'


async def check_firing(folder: Path, series: list[dict[str, str]], expected: set[str], among: str = ".+") -> str:
    """Checks that exactly the `expected` alerts fire after an hour. Returns promtool's errors, or an empty string."""
    return await check_expressions(
        folder, series, {firing_query(among): [f'{{alertname="{name}"}}' for name in expected]}
    )


def all_panels(**chosen: str) -> list[str]:
    """Returns every PromQL expression in the dashboard, with the Grafana variables substituted."""
    dashboard = json.loads(DASHBOARD.read_text())
    values = {
        each["name"]: chosen.get(each["name"], each.get("allValue", "")) for each in dashboard["templating"]["list"]
    }
    found = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for name, value in values.items():
        found = [each.replace(f"${name}", value) for each in found]
    return [each.replace("$__rate_interval", "5m") for each in found]


def constant_series(scrape: Scrape) -> list[dict[str, str]]:
    return ScrapePair(scrape, scrape, 1).series(lambda _: False)
