"""Real relay processes, each with a configuration of its own."""

import asyncio
import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.command import Forked
from tests.support.configuration import Groups, merged, write
from tests.support.endpoints.installation import KEY
from tests.support.program import Program, ended, environment_with

DEADLINE_S = 0.5
LEASE_S = 6.0
# In this time a process that was let go notices what it has missed.
NOTICE_S = 0.5
SECRET = "whsec_c2VjcmV0LWZvci1hLWxhYm9yYXRvcnktb25seSE="


def configuration(dsn: str, port: int, name: str, **groups: Mapping[str, object]) -> Groups:
    """Short times, so that much happens in a run, where `groups` say nothing else; a header names the replica."""
    destination = {"url": f"http://127.0.0.1:{port}/", "topics": ["event"], "secrets": [{"env": "CHAOS_SECRET"}]}
    usual: dict[str, dict[str, object]] = {
        "database": {"dsn": dsn, "connect_timeout_s": 2},
        "replica": {
            "name": name,
            "lease_s": LEASE_S,
            "poll_s": 0.2,
            "drain_s": 5.8,
            "termination_grace_s": 16,
        },
        "retention": {"sweep_s": 0.5},
        "defaults": {
            "deadline_s": DEADLINE_S,
            "connect_timeout_s": 0.4,
            "max_in_flight": 16,
            "retry": {"max_attempts": 6, "base_s": 0.05, "factor": 2, "cap_s": 0.5},
            "headers": {"X-Replica": name},
        },
        "destinations": {
            policy: {**destination, "url": f"http://127.0.0.1:{port}/{policy}", "on_dead": policy}
            for policy in ("block", "skip")
        },
    }
    if "endpoints" in groups:
        # Endpoints inherit no header from `defaults`, so a signature's prefix names the replica.
        usual["endpoints"] = {
            "keys": [{"env": "ENDPOINT_KEY"}],
            "signatures": [{"header": "X-Replica", "prefix": f"{name}="}],
            **{key: usual["defaults"][key] for key in ("deadline_s", "connect_timeout_s", "retry")},
        }
    if "databases" in groups:
        del usual["database"]["dsn"]
    return merged(usual, groups)


class Fleet:
    """Replicas by name."""

    def __init__(self, sandbox: Sandbox, dsn: str, port: int, names: list[str], **groups: Mapping[str, object]) -> None:
        self.names = names
        #: The replica, the start and the end of each freeze.
        self.freezes: list[tuple[str, float, float]] = []
        self._sandbox = sandbox
        self._processes: dict[str, subprocess.Popen[bytes] | Forked] = {}
        self._environment = environment_with(CHAOS_SECRET=SECRET, ENDPOINT_KEY=KEY)
        self._programs = {name: Program(sandbox, self._environment, self.file(name)) for name in names}
        for name in names:
            write(self.file(name), configuration(dsn, port, name, **groups))

    def file(self, name: str) -> Path:
        """The configuration of a replica."""
        return self._sandbox.path / f"{name}.yaml"

    async def start(self, name: str) -> None:
        """Starts a replica; it is not waited for."""
        self._processes[name] = self._programs[name].start("run")

    def signal(self, name: str, number: signal.Signals) -> None:
        """Sends a signal to a replica."""
        self._processes[name].send_signal(number)

    def pid(self, name: str) -> int:
        """The process id of a replica."""
        return self._processes[name].pid

    def alive(self, name: str) -> bool:
        """Whether the process runs."""
        return self._processes[name].poll() is None

    async def ended(self, name: str) -> int:
        """Waits for the process to end; its exit code."""
        return await ended(self._sandbox, self._processes[name])

    async def stop(self) -> None:
        """Stops all replicas as Kubernetes does, and waits until they have ended."""
        for name in self.names:
            self.signal(name, signal.SIGTERM)
        for name in self.names:
            await self.ended(name)

    async def freeze(self, name: str, seconds: float) -> None:
        """Stops a replica in the middle of whatever it does, and lets it go on."""
        began_s = time.monotonic()
        self.signal(name, signal.SIGSTOP)
        await asyncio.sleep(seconds)
        self.freezes.append((name, began_s, time.monotonic()))
        self.signal(name, signal.SIGCONT)

    def just_thawed(self, name: str, at_s: float) -> bool:
        """Whether the replica was let go, after a freeze longer than its lease, a moment before `at_s`."""
        return any(name == each and 0 <= at_s - ended_s <= NOTICE_S for each, _, ended_s in self.freezes)

    def frozen(self, name: str, at_s: float | None) -> bool:
        """Whether the replica was frozen at that time."""
        return at_s is not None and any(
            name == each and began_s <= at_s <= ended_s for each, began_s, ended_s in self.freezes
        )

    async def sync(self) -> None:
        """Registers the destinations; raises RuntimeError with what `relay sync` says when it refuses."""
        code, said = await self.command("sync")
        if code != 0:
            raise RuntimeError(said)

    async def command(self, *arguments: str) -> tuple[int, str]:
        """Runs a relay command to its end; its exit code and what it complains of."""
        done = await self._programs[self.names[0]].run(*arguments)
        return done.code, done.error

    def log(self, name: str) -> Path:
        """Where a replica's log goes, over all its lives."""
        return self._programs[name].log

    def events(self, event: str) -> int:
        """How often the replicas logged an event."""
        return self.logged(f'"event": "{event}"')

    def logged(self, text: str) -> int:
        """How often a text is in the logs of all replicas that there have been."""
        return sum(self.log(name).read_text().count(text) for name in self._processes)
