"""Runs a real Prometheus (Debian: apt-get install prometheus) with the Helm chart's alert rules and scrape interval."""

import json
from collections.abc import Collection
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from relay.local.sandbox import Sandbox, log_tail
from tests.stress.soak.phases import TARGET_DOWN
from tests.support import external_tools
from tests.support.configuration import write
from tests.support.ports import free_port
from tests.support.program import ROOT
from tests.support.waiting import eventually

RULES = ROOT / "charts/relay/rules/relay.yaml"
_PATIENCE_S = 120


class Prometheus:
    """A Prometheus server that runs until the sandbox is closed."""

    def __init__(self, sandbox: Sandbox, logs: Path, http: aiohttp.ClientSession) -> None:
        self._http, self._port, self._log = http, free_port(), logs / "prometheus.log"
        self._targets_file, settings = sandbox.path / "targets.json", sandbox.path / "prometheus.yaml"
        self._targets: set[str] = set()
        self._targets_file.write_text("[]")
        interval = yaml.safe_load((ROOT / "charts/relay/values.yaml").read_text())["podMonitor"]["interval"]
        discovery = {"files": [str(self._targets_file)], "refresh_interval": "5s"}
        content = {
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "relay", "file_sd_configs": [discovery]}],
        }
        write(settings, content)
        options = (f"--web.listen-address=127.0.0.1:{self._port}", f"--storage.tsdb.path={logs / 'prometheus'}")
        program = external_tools.require("prometheus")
        self._process = sandbox.start([program, f"--config.file={settings}", *options], log=self._log)

    async def scrape(self, ports: Collection[int]) -> None:
        """Replaces the scrape targets with these ports, as Kubernetes discovery would, and waits until all are up."""
        self._targets = {f"127.0.0.1:{each}" for each in ports}
        unfinished = self._targets_file.with_suffix(".new")
        unfinished.write_text(json.dumps([{"targets": sorted(self._targets), "labels": {"namespace": "shop"}}]))
        unfinished.replace(self._targets_file)
        await eventually(self._are_up, within_s=_PATIENCE_S, every_s=1)

    async def _are_up(self) -> bool:
        assert self._process.poll() is None, f"Prometheus has ended: {log_tail(self._log)}"
        try:
            return not await self._down()
        except aiohttp.ClientError:
            return False

    async def rules(self) -> list[dict[str, Any]]:
        """Returns the loaded rules and their state."""
        return [each for group in (await self._get("rules"))["groups"] for each in group["rules"]]

    async def signs(self) -> dict[str, str]:
        """Returns the firing alerts, failing rules and unreachable targets, each with a description."""
        found = {TARGET_DOWN: ", ".join(down)} if (down := await self._down()) else {}
        for rule in await self.rules():
            if rule["health"] == "err":
                found[f"rule fails: {rule['name']}"] = rule["lastError"]
            for each in rule["alerts"]:
                if each["state"] == "firing":
                    sign = f"{rule['name']} {each['labels'].get('destination', '')}".strip()
                    found[sign] = each["annotations"]["summary"]
        return found

    async def _down(self) -> list[str]:
        targets = (await self._get("targets"))["activeTargets"]
        return sorted(self._targets - {each["labels"]["instance"] for each in targets if each["health"] == "up"})

    async def _get(self, path: str) -> Any:
        async with self._http.get(f"http://127.0.0.1:{self._port}/api/v1/{path}", raise_for_status=True) as response:
            return (await response.json())["data"]
