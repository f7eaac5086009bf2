"""The deployment examples in docs/deploy/small.md (Procfile, Docker Compose and systemd) and docs/deploy/cron.md."""

import asyncio
import json
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest
import yaml

from relay.local.sandbox import Sandbox
from tests.support import databases
from tests.support.installation import SECRET
from tests.support.markdown import ROOT, snippet, text
from tests.support.ports import free_port
from tests.support.program import environment_with, wait_for_exit
from tests.support.receiver import Receiver
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

PAGE = "docs/deploy/small.md"
BIN = Path(sys.executable).parent
# Honcho kills its processes 5 s after a SIGTERM, and has no option for that.
PATIENT_HONCHO = f"from honcho import command, manager; manager.KILL_WAIT = {WAIT_TIMEOUT_S}; command.main()"
JOB = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('order.paid', 'billing', '{}')"


@dataclass
class Machine:
    """A simulated host: a directory that replaces /etc/relay, and a migrated database with one job."""

    sandbox: Sandbox
    folder: Path
    variables: dict[str, str]

    def example(self, name: str, page: str = PAGE) -> str:
        """Returns a code block of the guide, with its paths replaced by the test's paths."""
        return snippet(page, name).replace("/opt/relay/bin", str(BIN)).replace("/etc/relay", str(self.folder))

    def environment(self, **variables: str) -> dict[str, str]:
        """Returns an environment in which programs find this checkout's `relay` command."""
        return environment_with(PATH=f"{BIN}:/usr/bin:/bin", PYTHONPATH=str(ROOT), **variables)

    async def run(self, *argv: object, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs a program to completion."""
        how = {"cwd": self.folder, "env": self.environment(**variables), "capture_output": True, "text": True}
        return await asyncio.to_thread(subprocess.run, list(map(str, argv)), timeout=WAIT_TIMEOUT_S, check=False, **how)

    @asynccontextmanager
    async def running(self, *argv: object) -> AsyncIterator[subprocess.Popen[bytes]]:
        """Runs a program in the background with DATABASE_URL and BILLING_SECRET set, and stops it with SIGTERM."""
        environment = self.environment(RELAY_CONFIG=str(self.folder / "relay.yaml"), **self.variables)
        process = self.sandbox.start(list(map(str, argv)), log=self.folder / "log", env=environment)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)
            await wait_for_exit(self.sandbox, process)


@pytest.fixture
async def machine(sandbox: Sandbox, tmp_path: Path, database: str, receiver: Receiver) -> Machine:
    configuration = snippet(PAGE, "configuration").replace("https://billing.example/hooks/outbox", receiver.url())
    (tmp_path / "relay.yaml").write_text(configuration)
    variables = {"DATABASE_URL": database, "BILLING_SECRET": SECRET}
    (tmp_path / "env").write_text("".join(f"{name}='{value}'\n" for name, value in variables.items()))
    await databases.run(database, JOB)
    return Machine(sandbox, tmp_path, variables)


async def assert_starts_on(dsn: str, machine: Machine, argv: Sequence[object]) -> None:
    """Asserts that a command starts a replica on the database `dsn`, and exits with code 0 on SIGTERM."""
    machine.variables["DATABASE_URL"] = dsn
    async with machine.running(*argv) as process:
        await eventually(lambda: "replica_started" in (machine.folder / "log").read_text())
    assert process.returncode == 0


async def test_procfile_runs_the_release_step_and_serves_on_the_assigned_port(
    machine: Machine, receiver: Receiver
) -> None:
    (machine.folder / "Procfile").write_text(machine.example("procfile"))
    with (machine.folder / "relay.yaml").open("a") as configuration:
        configuration.write(machine.example("assigned port").replace("0.0.0.0", "127.0.0.1"))
    released = await machine.run(BIN / "honcho", "start", "release", **machine.variables)
    assert released.returncode == 0, released.stdout
    port = free_port()
    async with machine.running(
        sys.executable, "-c", PATIENT_HONCHO, "-d", machine.folder, "start", "--port", port, "relay"
    ):
        await receiver.wait_for(1)
        async with httpx.AsyncClient(trust_env=False, timeout=WAIT_TIMEOUT_S) as client:
            assert (await client.get(f"http://127.0.0.1:{port}/livez")).status_code == 200
    assert "replica_stopped" in (machine.folder / "log").read_text()


async def test_docker_compose_accepts_the_documented_service_and_passes_the_variables(machine: Machine) -> None:
    (machine.folder / "compose.yaml").write_text(snippet(PAGE, "compose"))
    checked = await machine.run(BIN / "docker-compose", "--project-name", "shop", "config", **machine.variables)
    assert yaml.safe_load(checked.stdout)["services"]["relay"]["environment"] == machine.variables


def test_compose_services_with_a_custom_entrypoint_set_init_to_forward_sigterm() -> None:
    replaced = [
        each for each in yaml.safe_load(text("docker-compose.yml"))["services"].values() if "entrypoint" in each
    ]
    assert {each.get("init") for each in replaced} == {True}


async def test_dockerfile_health_check_ignores_http_proxy(machine: Machine, receiver: Receiver) -> None:
    [command] = re.findall(r"^HEALTHCHECK .*\n +CMD (.*)", text("Dockerfile"), re.MULTILINE)
    port, proxy = str(httpx.URL(receiver.url()).port), f"http://127.0.0.1:{free_port()}"
    checked = await machine.run(*json.loads(command), RELAY_WEB_PORT=port, http_proxy=proxy, no_proxy="", NO_PROXY="")
    assert checked.returncode == 0, checked.stderr


@pytest.mark.long
async def test_compose_command_sets_up_an_empty_database(machine: Machine, new_database: str) -> None:
    service = yaml.safe_load(snippet(PAGE, "compose"))["services"]["relay"]
    await assert_starts_on(new_database, machine, [BIN / "relay", *service["command"]])


@pytest.mark.needs("systemd-analyze")
async def test_systemd_accepts_the_documented_unit_file(machine: Machine) -> None:
    (machine.folder / "relay.service").write_text(machine.example("systemd"))
    verified = await machine.run("systemd-analyze", "verify", "--man=no", "./relay.service")
    # systemd only warns about an unknown key, so check stderr too.
    assert (verified.returncode, "relay.service" in verified.stderr) == (0, False), verified.stderr


@pytest.mark.long
async def test_systemd_unit_command_sets_up_an_empty_database(machine: Machine, new_database: str) -> None:
    [command] = re.findall(r"^ExecStart=(.*)", machine.example("systemd"), re.MULTILINE)
    await assert_starts_on(new_database, machine, shlex.split(command))


@pytest.mark.long
async def test_cron_job_delivers_silently_and_the_watch_script_alerts_only_before_the_first_run(
    machine: Machine, receiver: Receiver
) -> None:
    *settings, line = machine.example("cron", "docs/deploy/cron.md").splitlines()
    watch = "sh", "-c", "sleep() { :; }; " + machine.example("watch")
    assert (await machine.run(BIN / "relay", "sync", **machine.variables)).returncode == 0
    alarm = await machine.run(*watch, **machine.variables)
    assert (alarm.returncode, "no replica serves this database" in alarm.stdout) == (1, True)
    done = await machine.run("sh", "-c", line.split(maxsplit=5)[5], **dict(each.split("=") for each in settings))
    assert (done.returncode, done.stdout, done.stderr, len(receiver.arrivals)) == (0, "", "", 1)
    calm = await machine.run(*watch, **machine.variables)
    assert (calm.returncode, calm.stdout) == (0, "")


@pytest.mark.long
async def test_watch_script_is_silent_if_the_relay_is_back_by_the_second_check(machine: Machine) -> None:
    restarting = "relay sync >/dev/null; sleep() { relay run --until-idle >/dev/null 2>&1; }; "
    calm = await machine.run("sh", "-c", restarting + machine.example("watch"), **machine.variables)
    assert (calm.returncode, calm.stdout) == (0, "")
