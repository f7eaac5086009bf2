"""The chart's scripts work when the chart and the image come from different releases."""

import ast
import asyncio
import json
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from tests.release.chart.served import prepare
from tests.support.chart.helm import CHART, ROOT
from tests.support.git import git
from tests.support.heartbeats import keep_replicas_alive
from tests.support.releases import install_release
from tools.public_api.declared import USED_BY_CHARTS

# The timeout is long because an earlier release is installed on first use.
pytestmark = pytest.mark.timeout(600)
RELEASES = {"1.1": "33e3bd7", "1.5": "c0f955fa", "1.8": "43172ece"}
PAIRS = [pair for release in RELEASES for pair in ((release, "today"), ("today", release))]


@pytest.fixture(params=PAIRS, ids=lambda pair: "chart {}, image {}".format(*pair))
async def script(request, several, tmp_path: Path):
    """A function that runs one of the chart's scripts against two databases.

    No replica runs, so a CHECK constraint named after each database reveals where a script tried to insert a job.
    """
    chart, image = request.param
    # Install first: that can take longer than the 15 s for which the hook trusts the heartbeat written below.
    folder = ROOT if image == "today" else install_release(RELEASES[image])
    dsns = several("north", "south")
    for name, dsn in dsns.items():
        prepare(dsn, registered=["billing"], served=["billing"] if name == "north" else [])
        with psycopg.connect(dsn) as connection:
            connection.execute(f"ALTER TABLE outbox.job ADD CONSTRAINT refused_by_{name} CHECK (false)".encode())
    settings = {
        "databases": {"named": {name: {"dsn": dsn} for name, dsn in dsns.items()}},
        "destinations": {"billing": {"url": "http://127.0.0.1:9/", "signed": False}},
    }
    (tmp_path / "relay.yaml").write_text(json.dumps(settings))
    python = sys.executable if image == "today" else folder / ".venv/bin/python"

    async def run(name: str, *arguments: str) -> str:
        path = f"charts/relay/files/{name}"
        text = (ROOT / path).read_bytes() if chart == "today" else git(ROOT, "show", f"{RELEASES[chart]}:{path}")
        environment = {"RELAY_CONFIG": str(tmp_path / "relay.yaml")}
        argv = [python, "-c", text, *arguments]
        done = await asyncio.to_thread(
            subprocess.run, argv, cwd=folder, env=environment, capture_output=True, text=True, check=False
        )
        return done.stdout + done.stderr

    async with keep_replicas_alive(*dsns.values()):
        yield run


async def test_served_hook_checks_each_database(script) -> None:
    assert "billing is registered in south, but no running replica" in await script("served.py", "outbox", "relay", "0")


async def test_helm_test_inserts_its_job_into_the_chosen_database(script) -> None:
    assert "refused_by_south" in await script("deliver.py", "billing", "south")


def test_names_imported_by_chart_scripts_are_recorded_as_public_api() -> None:
    nodes = (node for file in (CHART / "files").glob("*.py") for node in ast.walk(ast.parse(file.read_text("utf-8"))))
    imports = [node for node in nodes if isinstance(node, ast.ImportFrom) and str(node.module).startswith("relay")]
    recorded = {(module, name) for module, names in USED_BY_CHARTS.items() for name in names}
    assert imports
    assert {(node.module, each.name) for node in imports for each in node.names} <= recorded
