"""Installs the wheel into a clean environment, and runs the demo.

The short run skips pipx. These tests are not part of the core suite, because every dependency is downloaded.
"""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from psycopg.conninfo import make_conninfo

from relay import __version__
from relay.local.sandbox import Sandbox
from tests.support.build import ROOT, Distributions, unpack
from tests.support.databases import run
from tests.support.markdown import inline_code, table
from tests.support.postgres import Postgres

pytestmark = pytest.mark.timeout(400)


@dataclass(frozen=True)
class Installed:
    """An environment with the wheel and its dependencies; `run` starts programs in an empty folder."""

    environment: Path
    folder: Path

    def run(self, *argv: str, timeout_s: float = 120) -> str:
        """Returns the output of a program; fails if its exit code is not 0."""
        clean = {
            name: text for name, text in os.environ.items() if not name.startswith(("PYTHON", "RELAY_", "VIRTUAL"))
        }
        done = subprocess.run(
            [str(self.environment / "bin" / argv[0]), *argv[1:]],
            cwd=self.folder, env=clean, capture_output=True, text=True, timeout=timeout_s, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def installed(built: Distributions, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installed]:
    home = tmp_path_factory.mktemp("installed")
    (home / "folder").mkdir()
    subprocess.run([sys.executable, "-m", "venv", str(home / "environment")], check=True)
    installed = Installed(home / "environment", home / "folder")
    uv = f"{Path(sys.executable).parent}/uv"
    install = [uv, "pip", "install", "--quiet", "--python", str(installed.environment)]
    subprocess.run([*install, "--require-hashes", "-r", str(ROOT / "requirements/demo.txt")], check=True)
    subprocess.run([*install, "--no-deps", "--no-index", str(built.wheel)], check=True)
    yield installed
    shutil.rmtree(home)


def test_requirements_cover_the_wheels_dependencies(installed: Installed) -> None:
    assert "No broken requirements" in installed.run("python", "-m", "pip", "check")


def test_relay_is_imported_from_the_installed_wheel(installed: Installed) -> None:
    place = installed.run("python", "-c", "import relay; print(relay.__file__)").strip()
    assert Path(place).is_relative_to(installed.environment)


def test_relay_prints_its_version(installed: Installed) -> None:
    assert installed.run("relay", "--version") == f"relay, version {__version__}\n"


def test_python_m_relay_runs_the_cli(installed: Installed) -> None:
    assert installed.run("python", "-m", "relay", "--version") == f"relay, version {__version__}\n"


def test_installation_without_extras_can_export_traces(installed: Installed) -> None:
    endpoint = "import os; os.environ['OTEL_EXPORTER_OTLP_ENDPOINT'] = 'http://127.0.0.1:9'"
    code = f"{endpoint}; from relay.telemetry import otlp; print(type(otlp.start_traces('one')).__name__)"
    assert installed.run("python", "-c", code) == "Traces\n"


def test_demo_loses_and_reorders_no_jobs(installed: Installed) -> None:
    output = installed.run("relay", "demo", "--seconds", "5", "--json")
    summary = json.loads(output.splitlines()[-1])
    assert (summary["lost"], summary["inversions"], summary["killed_replicas"]) == (0, 0, 1)
    assert summary["delivered"] > 0


async def test_owner_without_createrole_can_migrate_capture_and_deliver_a_row(
    installed: Installed, receiver, tmp_path: Path
) -> None:
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as server:
        await run(server.dsn(), "CREATE ROLE shop LOGIN NOCREATEROLE")
        await run(server.dsn(), "CREATE DATABASE shop OWNER shop")
        dsn, file = make_conninfo(server.dsn("shop"), user="shop"), tmp_path / "relay.yaml"
        billing = {"url": receiver.url(), "topics": ["orders.*"], "signed": False}
        file.write_text(json.dumps({"database": {"dsn": dsn}, "destinations": {"billing": billing}}))

        async def relay(*arguments: str) -> str:
            return await asyncio.to_thread(installed.run, "relay", "--config", str(file), *arguments)

        await relay("migrate")
        await relay("sync")
        await run(dsn, "CREATE TABLE orders (id int PRIMARY KEY); SELECT outbox.capture('orders')")
        await run(dsn, "INSERT INTO orders VALUES (42)")
        summary = json.loads((await relay("run", "--until-idle", "--json")).splitlines()[-1])
        assert await run(dsn, "SELECT FROM pg_roles WHERE rolname ~ '^outbox'") == []
    assert (summary["ended"], summary["delivered"]) == ("idle", 1)
    assert [json.loads(each.body)["row"] for each in receiver.arrivals] == [{"id": 42}]


def test_local_development_environment_runs_without_make(installed: Installed) -> None:
    start = [f"{installed.environment}/bin/python", "-m", "relay.local.devenv"]
    with subprocess.Popen(start, cwd=installed.folder, stdout=subprocess.PIPE, text=True) as stand:
        assert stand.stdout is not None
        while stand.stdout.readline() != "press Ctrl-C to stop both\n":
            assert stand.poll() is None
        assert installed.run("python", "-m", "relay.local.devenv", "psql", "-Atc", "SELECT 42") == "42\n"
        stand.send_signal(signal.SIGINT)
    assert stand.returncode == 0


def typed(way: str) -> str:
    """Returns the documented install command for the tool `way`, with `--version` in place of `run`."""
    [row] = [cells for cells in table("docs/deploy/installing.md", "with") if cells[0] == way]
    return inline_code(row[1])[0].removesuffix(" run") + (" --version" if row[1].startswith("`uvx") else "")


@pytest.mark.parametrize(("way", "program"), [("uv", None), ("pipx", "relay")])
@pytest.mark.long
def test_documented_uv_and_pipx_commands_install_the_relay(
    built: Distributions, tmp_path: Path, way: str, program: str | None
) -> None:
    uv = Path(sys.executable).parent
    clone = unpack(built, tmp_path)
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "VIRTUAL"))},
        "PATH": f"{tmp_path}/bin:{uv}:{os.environ['PATH']}",
        "PIPX_HOME": str(tmp_path / "pipx"),
        "PIPX_BIN_DIR": str(tmp_path / "bin"),
    }
    command = f"uvx {typed(way)}" if way == "pipx" else typed(way)
    done = subprocess.run(
        ["bash", "-ec", f"{command}; {program} --version" if program else command],
        cwd=clone, env=environment, capture_output=True, text=True, timeout=300, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith(f"version {__version__}\n")
