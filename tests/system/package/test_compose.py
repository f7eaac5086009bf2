"""docker-compose.yml: Compose validates it, and the commands of its services run as local processes."""

import asyncio
import json
import os
import shlex
import signal
import subprocess
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from relay.local.sandbox import Sandbox
from tests.support.ports import free_port
from tests.support.repository import ROOT
from tests.support.telemetry.collector import Collector, Span
from tests.support.waiting import eventually

Service = dict[str, Any]

# The image's entrypoint, for services that do not set their own.
ENTRYPOINT = ["relay"]
MONITORING = ("--env-file", f"{ROOT}/examples/compose/monitoring.env")


def compose(*arguments: str) -> str:
    """Returns the output of Compose; fails with its error message."""
    argv = [f"{Path(sys.executable).parent}/docker-compose", "--file", f"{ROOT}/docker-compose.yml", *arguments]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return str(done.stdout)


@pytest.fixture(scope="module")
def project() -> dict[str, Any]:
    """The project as Compose parses it, with every profile."""
    return dict(json.loads(compose("--profile", "*", "config", "--format", "json")))


def relay_services(project: dict[str, Any]) -> dict[str, Service]:
    """Returns the services that run the relay's image, each after its dependencies."""
    left = {name: each for name, each in project["services"].items() if "build" in each}
    ordered: dict[str, Service] = {}
    while left:
        ready = [name for name, each in left.items() if not left.keys() & each.get("depends_on", {}).keys()]
        ordered |= {name: left.pop(name) for name in sorted(ready, key=lambda name: name == "producer")}
    return ordered


@dataclass(frozen=True)
class Host:
    """Maps the containers' host names, ports and paths to equivalents on this machine."""

    folder: Path
    replaced: dict[str, str]

    def mapped(self, text: str) -> str:
        """Returns `text` with all container host names, ports and paths replaced."""
        for name, place in self.replaced.items():
            text = text.replace(name, place)
        return text

    def lay_out(self, project: dict[str, Any], service: Service) -> None:
        """Writes the service's configs to where its commands read them."""
        for mount in service.get("configs", []):
            content = Path(project["configs"][mount["source"]]["file"]).read_text()
            (self.folder / Path(mount["target"]).name).write_text(self.mapped(content))

    def argv(self, service: Service) -> list[str]:
        """Returns the command line of the service."""
        program, *arguments = (service["entrypoint"] or ENTRYPOINT) + (service["command"] or [])
        start = {"relay": ["-m", "relay"], "python": []}[program]
        return [sys.executable, *start, *map(self.mapped, arguments)]

    def environment(self, service: Service) -> dict[str, str]:
        """Returns the environment variables of the service."""
        own = {name: self.mapped(text) for name, text in service["environment"].items()}
        inherited = {name: text for name, text in os.environ.items() if not name.startswith("RELAY_")}
        return {**inherited, "PYTHONPATH": str(ROOT), "RELAY_WEB_PORT": str(free_port()), **own}


@pytest.mark.parametrize("profile", [(), ("--profile", "monitoring")])
def test_compose_accepts_the_file(profile: tuple[str, ...]) -> None:
    assert compose(*profile, "config", "--quiet") == ""


def test_monitoring_starts_only_with_its_profile() -> None:
    assert set(compose("config", "--services").split()) == {
        "postgres",
        "relay",
        "second-relay",
        "receiver",
        "producer",
    }


@pytest.mark.parametrize("options", [(), MONITORING], ids=["plain", "monitoring"])
def test_spans_are_exported_only_if_jaeger_starts(options: tuple[str, ...]) -> None:
    project = json.loads(compose(*options, "config", "--format", "json"))
    endpoints = {each["environment"]["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"] for each in relay_services(project).values()}
    assert endpoints == {"http://jaeger:4318/v1/traces" if options else ""}
    assert ("jaeger" in project["services"]) == bool(options)


def test_each_service_waits_for_its_dependencies(project: dict[str, Any]) -> None:
    conditions = {
        name: {other: dependency["condition"] for other, dependency in each.get("depends_on", {}).items()}
        for name, each in relay_services(project).items()
    }
    assert conditions["relay"] == conditions["second-relay"] == {"postgres": "service_healthy"}
    assert conditions["producer"] == {"relay": "service_healthy"}


def test_every_relay_service_runs_without_privileges(project: dict[str, Any]) -> None:
    for service in relay_services(project).values():
        assert service["read_only"] is True
        assert service["cap_drop"] == ["ALL"]
        assert service["security_opt"] == ["no-new-privileges:true"]
        # Compose cannot copy an inline config into a read-only container, so each must be a file.
        assert all("file" in project["configs"][each["source"]] for each in service["configs"])


def test_no_two_services_build_the_same_tag() -> None:
    """Compose builds images concurrently, and Docker may reject a second build because the image already exists."""
    images = compose("config", "--images").split()
    assert len(images) == len(set(images))


def test_every_image_has_a_version_and_every_mounted_file_exists(project: dict[str, Any]) -> None:
    for name, service in project["services"].items():
        if "build" not in service:
            assert not service["image"].endswith(":latest"), name
            assert ":" in service["image"], name
        for volume in service.get("volumes", []):
            assert any(Path(volume["source"]).iterdir()), f"{name} mounts {volume['source']}"


@pytest.fixture
def host(tmp_path: Path, new_database: str) -> Host:
    port = free_port()
    return Host(
        tmp_path,
        {
            "postgresql://postgres:relay@postgres:5432/shop": new_database,
            "receiver:8000": f"127.0.0.1:{port}",
            "8000": str(port),
            "0.0.0.0": "127.0.0.1",
            "/etc/relay": str(tmp_path),
        },
    )


async def is_healthy(service: Service, environment: dict[str, str]) -> bool:
    """Runs the service's health check against the port in its environment."""
    _, command = service["healthcheck"]["test"]
    _python, *arguments = shlex.split(command.replace("8080", environment["RELAY_WEB_PORT"]))
    done = await asyncio.to_thread(subprocess.run, [sys.executable, *arguments], capture_output=True, check=False)
    return done.returncode == 0


async def up(project: dict[str, Any], host: Host, sandbox: Sandbox) -> dict[Path, subprocess.Popen[bytes]]:
    """Starts the services that use the relay's image. Returns their processes, keyed by log file."""
    services = relay_services(project)
    environments = {name: host.environment(service) for name, service in services.items()}
    for service in services.values():
        host.lay_out(project, service)
    running = {}
    for name, service in services.items():
        for other in service.get("depends_on", {}).keys() & services.keys():
            await eventually(partial(is_healthy, services[other], environments[other]), other, every_s=0.2)
        log = host.folder / f"{name}.log"
        running[log] = sandbox.start(host.argv(service), log=log, env=environments[name])
    return running


@pytest.mark.long
async def test_one_trace_covers_the_producer_both_attempts_and_the_receiver(host: Host, sandbox: Sandbox) -> None:
    project = json.loads(compose(*MONITORING, "config", "--format", "json"))
    async with Collector() as collector:

        def of_order_7(name: str) -> list[Span]:
            traces = {
                each.trace_id for each in collector.spans if each.attributes.get("outbox.entity_key") == "orders:7"
            }
            return [each for each in collector.named(name) if each.trace_id in traces]

        host.replaced["http://jaeger:4318"] = collector.endpoint
        running = await up(project, host, sandbox)
        names = ("pay order", "deliver billing", "POST /hooks")
        try:
            await eventually(lambda: [len(of_order_7(name)) for name in names] == [1, 2, 2], within_s=90, every_s=0.1)
        finally:
            for process in running.values():
                await asyncio.to_thread(sandbox.stop, process, signal.SIGTERM, fallback=signal.SIGKILL)
    [paid], attempts, received = map(of_order_7, names)
    assert [(each.parent, each.failed) for each in attempts] == [(paid.span_id, True), (paid.span_id, False)]
    assert [each.parent for each in received] == [each.span_id for each in attempts]
    assert {each.name for each in collector.spans if not each.parent} == {"pay order"}
    assert [log.stem for log in running if "not_exported" in log.read_text()] == []


@pytest.mark.long
async def test_compose_services_deliver_jobs_and_stop_on_sigterm(
    project: dict[str, Any], host: Host, sandbox: Sandbox
) -> None:
    running = await up(project, host, sandbox)
    logs = {log.stem: log for log in running}
    assert set(logs) == {"receiver", "relay", "second-relay", "producer"}

    def has_logged(name: str, text: str, count: int) -> bool:
        assert all(process.poll() is None for process in running.values()), logs[name].read_text()
        return logs[name].read_text().count(text) >= count

    for name, text, count in (
        ("relay", "replica_started", 1),
        ("second-relay", "replica_started", 1),
        ("receiver", "/hooks order.paid", 3),
        ("receiver", "/acme order.paid", 1),
        ("receiver", "/globex order.paid", 1),
    ):
        await eventually(partial(has_logged, name, text, count), f"{text} in the log of {name}", every_s=0.1)
    for log, process in running.items():
        code = await asyncio.to_thread(sandbox.stop, process, signal.SIGTERM, fallback=signal.SIGKILL)
        assert code == (0 if log.stem.endswith("relay") else -signal.SIGTERM), log.read_text()
        assert "not_exported" not in log.read_text()
