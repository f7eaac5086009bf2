"""The relay: its configuration, its commands, and replicas with a port and a log each."""

import asyncio
import json
import subprocess
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

import aiohttp

from relay.local.sandbox import Sandbox, last_lines
from tests.stress.rollout.build import next_version
from tests.stress.soak.day import BAD_TOPIC, BILLING, SEARCH
from tests.stress.soak.receivers import SECRETS, Receivers
from tests.support.configuration import write
from tests.support.endpoints.installation import KEY
from tests.support.ports import free_port
from tests.support.program import Program, ended, environment_with

REPLICAS = 3
#: The only settings that differ from their defaults without being an address, a name or a secret.
RETENTION = {"done_s": 60, "attempt_s": 120}
_TOKEN = "the-token-of-a-viewer-of-the-day"
_START_S, _GRACE_S = 120, 40
# A command skips a job that a replica claims at that moment, and its operator then runs it again.
_SKIPPED, _TRIES = 5, 5


@dataclass(frozen=True)
class Replica:
    """One `relay run`."""

    name: str
    port: int
    process: subprocess.Popen[bytes]


class Replicas:
    """`serving` are those that a load balancer would use. The logs are written to the folder `logs`."""

    def __init__(self, sandbox: Sandbox, logs: Path, http: aiohttp.ClientSession, variables: Mapping[str, str]) -> None:
        self.serving: list[Replica] = []
        self.restarts = 0
        self._sandbox, self._logs, self._http = sandbox, logs, http
        self._numbers, self._commands = count(1), count(1)
        self._next = next_version(sandbox.path / "next", old_replicas="may run")
        secrets = {name.upper(): SECRETS[name] for name in (BILLING, SEARCH)}
        environment = environment_with(ENDPOINT_KEY=KEY, TOKEN=_TOKEN, **secrets, **variables)
        self._program = Program(sandbox, environment, sandbox.path / "relay.yaml")

    def configure(self, dsn: str, receivers: Receivers) -> None:
        """Writes the configuration."""
        tls = {"ca_file": str(receivers.ca_file)}
        topics = {BILLING: ["order.*", "cart.*", BAD_TOPIC], SEARCH: ["order.*", "product.*"]}
        settings = {
            "database": {"dsn": dsn},
            "retention": RETENTION,
            "web": {"viewer_token": {"env": "TOKEN"}},
            "destinations": {
                name: {"url": receivers.url(name), "topics": some, "secrets": [{"env": name.upper()}], "tls": tls}
                for name, some in topics.items()
            },
            "endpoints": {
                "keys": [{"env": "ENDPOINT_KEY"}],
                "topics": {"order.changed": {}, BAD_TOPIC: {}},
                "egress": ["127.0.0.0/8"],
                "tls": tls,
            },
        }
        write(self._sandbox.path / "relay.yaml", settings)

    def use_next_version(self) -> None:
        """Commands and new replicas have the next version from now on."""
        self._program = self._with(PYTHONPATH=str(self._next))

    def _with(self, **variables: str) -> Program:
        return replace(self._program, environment={**self._program.environment, **variables})

    async def command(self, *arguments: str, **variables: str) -> str:
        """Runs a command that must succeed, and returns its output."""
        for _ in range(_TRIES):
            log = self._logs / f"command-{next(self._commands)}-{arguments[0]}.log"
            if (code := await ended(self._sandbox, self._with(**variables).start(*arguments, log=log))) != _SKIPPED:
                break
        assert code == 0, f"relay {' '.join(arguments)} ended with {code}: {last_lines(log)}"
        return log.read_text()

    async def start(self) -> None:
        """Starts one more replica, and returns when it is ready."""
        name, port = f"replica-{next(self._numbers)}", free_port()
        log = self._logs / f"{name}.log"
        process = self._with(RELAY_REPLICA_NAME=name, RELAY_WEB_PORT=str(port)).start("run", log=log)
        async with asyncio.timeout(_START_S):
            while not await self._is_ready(port):
                assert process.poll() is None, f"{name} did not start: {last_lines(log)}"
                await asyncio.sleep(0.5)
        self.serving.append(Replica(name, port, process))

    async def _is_ready(self, port: int) -> bool:
        try:
            async with self._http.get(f"http://127.0.0.1:{port}/readyz") as response:
                return response.ok
        except (aiohttp.ClientError, TimeoutError):
            return False

    async def stop_oldest(self) -> None:
        """Stops a replica as Kubernetes does. It must end within its grace period, and with 0."""
        replica = self.serving.pop(0)
        replica.process.terminate()
        code = await asyncio.wait_for(ended(self._sandbox, replica.process), _GRACE_S)
        assert code == 0, f"{replica.name} was stopped and ended with {code}"

    async def findings(self) -> dict[str, str]:
        """Returns the cause of each finding, from the newest replica. Raises ClientError or TimeoutError."""
        url = f"http://127.0.0.1:{self.serving[-1].port}/admin/api/v1/status"
        headers = {"Authorization": f"Bearer {_TOKEN}"}
        async with self._http.get(url, headers=headers, raise_for_status=True) as response:
            return {f"{each['code']} {each['subject']}": each["cause"] for each in (await response.json())["findings"]}

    def complaints(self) -> tuple[Counter[str], Counter[str]]:
        """Counts the warnings in all logs; and what no log may have: errors, lapsed leases, secrets and other lines."""
        warnings, faults = Counter[str](), Counter[str]()
        secrets = [_TOKEN, KEY, *(each.removeprefix("whsec_") for each in SECRETS.values())]
        for line in (line for log in self._logs.glob("replica-*.log") for line in log.read_text().splitlines()):
            event = json.loads(line) if line.startswith("{") else {"level": "error", "event": "a line without an event"}
            if any(each in line for each in secrets):
                faults["a secret"] += 1
            if event["level"] == "error" or event["event"] in {"lease_lost", "job_reclaimed"}:
                faults[event["event"]] += 1
            elif event["level"] == "warning":
                warnings[event["event"]] += 1
        return warnings, faults
