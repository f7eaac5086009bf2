"""Manages the demo's child processes other than PostgreSQL: relay commands, replicas and the receiver."""

import asyncio
import base64
import json
import os
import re
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from relay.demo.producer import Connection
from relay.demo.report import POISON, SUBSCRIPTIONS, ReceivedRequest
from relay.errors import RelayError
from relay.local.commands import relay_environment, run_command
from relay.local.sandbox import Sandbox, log_tail

START_TIMEOUT_S = 30.0
POLL_S = 0.02
LEASE_S = 8

# Options for `relay listen`: fail some requests, delay every response, and always reject the poison job.
RECEIVER = ("--fail=3%", "--delay=10ms", f"--refuse={POISON}")

LISTENING = b"SELECT FROM pg_stat_activity WHERE query = 'LISTEN outbox'"

Process = subprocess.Popen[bytes]


class Fleet:
    """Starts, kills and stops the demo's processes. The sandbox terminates any that are still running at exit."""

    def __init__(self, sandbox: Sandbox, dsn: str, **variables: str) -> None:
        self.replicas: dict[str, Process] = {}
        self._sandbox = sandbox
        self._dsn = dsn
        self._receiver_log = self._log("receiver")
        self._read_bytes = 0
        self._receiver: Process | None = None
        self._parent = os.getppid()
        signing_secrets = {secret_variable(name): new_secret() for name in SUBSCRIPTIONS}
        self._environment = relay_environment(sandbox, **signing_secrets, **variables)

    def run_command(self, *arguments: str) -> None:
        """Runs a relay command to completion. Raises RelayError with its output if it fails."""
        run_command(self._sandbox, self._environment, *arguments)

    async def start_receiver(self, configure: Callable[[str, str], dict[str, object]]) -> None:
        """Starts the receiver, then writes the result of `configure(dsn, receiver_url)` to relay.yaml."""
        argv = [sys.executable, "-m", "relay", "listen", "--port=0", "--json", *RECEIVER]
        argv += [f"--secret=env:{secret_variable(name)}" for name in SUBSCRIPTIONS]
        self._receiver = self._sandbox.start(argv, log=self._receiver_log, env=self._environment)
        async with asyncio.timeout(START_TIMEOUT_S):
            while not (lines := self._new_lines()):
                _check_running("receiver", self._receiver, self._receiver_log)
                await asyncio.sleep(POLL_S)
        [url] = re.findall(r"http://[0-9.:]+", lines[0])
        config = self._sandbox.path / "relay.yaml"
        config.touch(mode=0o600)
        # JSON is valid YAML.
        config.write_text(json.dumps(configure(self._dsn, url), indent=2))

    async def start_replicas(self, connection: Connection, *names: str) -> None:
        """Starts replicas and waits until each has run LISTEN, so that measured latencies exclude startup time."""
        for name in names:
            self.start_replica(name)
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while (listening := (await connection.execute(LISTENING)).rowcount) < len(names):
            self.check_running()
            if time.monotonic() > deadline_s:
                raise RelayError(f"only {listening} of {len(names)} replicas were ready after {START_TIMEOUT_S:.0f} s")
            await asyncio.sleep(POLL_S)

    def start_replica(self, name: str) -> None:
        """Starts `relay run` as the replica `name`."""
        self.replicas[name] = self._sandbox.start(
            [sys.executable, "-m", "relay", "run"],
            log=self._log(name),
            env={**self._environment, "RELAY_REPLICA_NAME": name},
        )

    def kill_replica(self, name: str) -> None:
        """Kills a replica with SIGKILL."""
        process = self.replicas.pop(name)
        process.kill()
        process.wait()
        self._sandbox.untrack(process)

    async def stop_replicas(self) -> None:
        """Stops all replicas with SIGTERM. Raises RelayError if any exits with a nonzero code."""
        for name, process in self.replicas.items():
            code = await asyncio.to_thread(self._sandbox.stop, process, signal.SIGTERM, fallback=signal.SIGKILL)
            if code != 0:
                raise RelayError(f"{name} exited with code {code} after SIGTERM: {log_tail(self._log(name))}")

    def check_running(self) -> None:
        """Raises RelayError if a process has exited unexpectedly."""
        if os.getppid() != self._parent:
            raise RelayError("the process that started the demo has exited")
        for name, process in self.replicas.items():
            _check_running(name, process, self._log(name))
        if self._receiver is not None:
            _check_running("receiver", self._receiver, self._receiver_log)

    def read_requests(self) -> list[ReceivedRequest]:
        """Returns the requests that the receiver recorded since the last call."""
        return [ReceivedRequest.parse(line) for line in self._new_lines()]

    def _new_lines(self) -> list[str]:
        if not self._receiver_log.exists():
            return []
        with self._receiver_log.open("rb") as log:
            log.seek(self._read_bytes)
            complete, newline, _ = log.read().rpartition(b"\n")
        self._read_bytes += len(complete) + len(newline)
        return complete.decode().splitlines()

    def _log(self, name: str) -> Path:
        return self._sandbox.path / f"{name}.log"


def configuration(dsn: str, receiver: str) -> dict[str, object]:
    """Returns the demo's configuration, with retry delays and leases shortened to a few seconds."""
    return {
        "database": {"dsn": dsn},
        "replica": {"lease_s": LEASE_S, "drain_s": 8, "termination_grace_s": 18},
        "retention": {"sweep_s": 1},
        "defaults": {
            "deadline_s": 2,
            # With higher concurrency, requests would queue in the receiver and time out on a busy machine.
            "max_in_flight": 8,
            "retry": {"max_attempts": 5, "base_s": 0.2, "factor": 2, "cap_s": 2},
        },
        "destinations": {
            name: {
                "url": f"{receiver}/{name}",
                "topics": list(topics),
                "secrets": [{"env": secret_variable(name)}],
            }
            for name, topics in SUBSCRIPTIONS.items()
        },
    }


def new_secret() -> str:
    """Returns a random signing secret."""
    return "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()


def secret_variable(destination: str) -> str:
    """Returns the name of the environment variable with a destination's signing secret."""
    return f"DEMO_SECRET_{destination.upper()}"


def _check_running(name: str, process: Process, log: Path) -> None:
    if process.poll() is not None:
        raise RelayError(f"{name} exited unexpectedly with code {process.returncode}: {log_tail(log)}")
